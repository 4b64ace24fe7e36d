// The console over HTTPS, where the browser speaks HTTP/2.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { promisify } from 'node:util';

import { open } from './browser.js';
import { Node, directory, eventually } from './servers.js';

export default () => {
  it('tls: a user signs in, deletes a folder and undoes it, and a certificate needs no sign-in', async test => {
    const cwd = mkdtempSync(join(directory, 'tls'));
    /** @param {string[]} line */
    const run = (...line) => promisify(execFile)(join(process.env.RAFTKV_BIN_DIR, 'kvctl'), line, { cwd });
    await run('certificate', 'node', 'node1', '--host', '127.0.0.1');
    await run('certificate', 'client', 'root');
    /** @param {string} name */
    const file = name => join(cwd, 'certificates', name);
    /** @param {string} name */
    const identity = name => ['--tls-ca', file('ca.pem'), '--tls-cert', file(`${name}.pem`), '--tls-key', file(`${name}.key`)];
    const node = (await Node.prepare('node1')).start([...identity('node1'), '--tls-client-certificates', 'optional']);
    node.url = `https://${node.http}`;
    /** @param {string[]} line */
    const kvctl = (...line) => run('--endpoints', node.address, '--timeout', '60s', ...identity('root'), ...line);
    await eventually(() => kvctl('set', 'shop/a', 'stored'));
    writeFileSync(file('password'), 'root');
    await kvctl('user', 'add', 'root', '--role', 'root', '--new-password-file', file('password'));
    await kvctl('auth', 'enable');

    const options = { ignoreHTTPSErrors: true };
    const clientCertificates = [{ origin: node.url, certPath: file('root.pem'), keyPath: file('root.key') }];
    const watcher = await open(test, node, 'live', { ...options, clientCertificates });
    await watcher.sees(/root.*watching/);
    const ui = await open(test, node, 'keys?prefix=shop/', options);
    await ui.signIn('root');
    assert.equal(await ui.page.evaluate(() => performance.getEntriesByType('navigation')[0].nextHopProtocol), 'h2');
    await ui.click('Delete folder');
    await ui.confirm('Delete 1 key');
    await ui.click(/^Undo: Deleted 1 key/);
    await ui.confirm('Apply');
    await ui.follow('Changes');
    await ui.sees(/1 created .* by root .* 1 deleted .* by root/);
    await watcher.lists('td .badge', ['created', 'deleted']);
    assert.equal((await kvctl('get', 'shop/a')).stdout.trim(), 'stored');
  });
};
