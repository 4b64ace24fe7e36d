// Sign-in and permissions.

import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';

import { open } from './browser.js';
import { directory, startNodes } from './servers.js';

const newToken = () => `rkv_${randomBytes(32).toString('hex')}`;

function writeAccess(tokens) {
  const path = join(directory, 'access');
  const lines = Object.entries(tokens).map(([name, token]) =>
    `${name} token sha256:${createHash('sha256').update(token).digest('hex')}\n`);
  writeFileSync(`${path}.new`, `ops admin\nalice read,write app/\nalice read shared/\n${lines.join('')}`);
  renameSync(`${path}.new`, path);
  return path;
}

export default () => {
  it('a token gives the rights of its name until it is revoked', async test => {
    const [ops, alice, renewed] = [newToken(), newToken(), newToken()];
    const [node] = await startNodes(1, ['--access', writeAccess({ ops, alice })]);
    node.headers = { Authorization: `Bearer ${ops}` };
    for (const key of ['app/a', 'shared/b', 'secret']) await node.set(key, 'stored');
    const ui = await open(test, node, 'keys');
    async function enter(token) {
      await ui.page.getByLabel('Password or token').fill(token);
      await ui.page.keyboard.press('Enter');
    }
    await enter(newToken());
    await ui.sees(/token/, ui.dialog.getByRole('alert'));
    await enter(alice);
    await ui.lists('.tree li a', ['app/', 'shared/']);

    await ui.visit('keys?key=secret');
    await ui.sees(/alice/i, ui.role('region', 'Selected key').getByRole('alert'));
    await ui.visit('keys?key=shared/b');
    await ui.lists('.value', ['stored']);
    assert.equal(await ui.role('button', 'Edit').count(), 0);
    await ui.visit('keys?prefix=shared/');
    await ui.role('button', 'Export folder').waitFor();
    assert.equal(await ui.role('button', 'Delete folder').count(), 0);
    await ui.follow('Leases');
    await ui.sees('needs access to all keys');
    await ui.follow('Top');
    await ui.sees('The load of the cluster is for administrators');
    await ui.follow('Members');
    await ui.sees('for administrators');
    await ui.follow('Users');
    await ui.sees(/The access file of this node decides.*alice Login token May read prefix app\/ prefix shared\//);
    assert.equal(await ui.page.locator('main').getByRole('button').count(), 0);
    await ui.follow('Live');
    await ui.sees('watching');

    await ui.visit('keys?key=app/a');
    await ui.page.reload();
    await ui.click('Edit');
    await ui.type('Value', 'unsaved text');
    writeAccess({ ops, alice: renewed });
    await enter(renewed);
    await ui.role('dialog', 'Sign in').waitFor({ state: 'detached' });
    await ui.confirm('Save');
    await ui.sees(/by alice.*unsaved text.*by ops/, ui.role('region', 'History'));

    await ui.click('Sign out');
    await ui.role('dialog', 'Sign in').waitFor();
    assert.equal(await ui.page.evaluate(() => sessionStorage.length), 0);
    await ui.lists('.value', []);
  });

  it('a password gives the rights of its user until it is changed', async test => {
    const [node] = await startNodes(1);
    const auth = (path, body = {}) => node.call('POST', `/v3/auth/${path}`, body);
    for (const key of ['app/a', 'secret', 'single', 'range-b']) await node.set(key, 'stored');
    await auth('role/add', { name: 'app' });
    await auth('role/grant', { name: 'app', perm: { permType: 'READWRITE', key: btoa('app/'), range_end: btoa('app0') } });
    for (const keys of [{ key: btoa('single') }, { key: btoa('range-a'), range_end: btoa('range-bb') }]) {
      await auth('role/grant', { name: 'app', perm: { permType: 'READWRITE', ...keys } });
    }
    for (const [user, role] of [['root', 'root'], ['alice', 'app']]) {
      await auth('user/add', { name: user, password: `${user}'s pässword ` });
      await auth('user/grant', { user, role });
    }
    await auth('enable');
    const { token } = await auth('authenticate', { name: 'root', password: "root's pässword " });
    node.headers = { Authorization: `Bearer ${token}` };

    const ui = await open(test, node, 'keys');
    async function enter(user, password) {
      await ui.type('User', user);
      await ui.page.getByLabel('Password or token').fill(password);
      await ui.page.keyboard.press('Enter');
    }
    await enter('', "alice's pässword ");
    await ui.sees('Enter the user', ui.dialog.getByRole('alert'));
    await enter('alice', 'wrong');
    await ui.sees('The user name or the password is wrong', ui.dialog.getByRole('alert'));
    await ui.isAccessible();
    await enter('alice', "alice's pässword ");
    await ui.sees('alice', ui.page.locator('#account'));
    assert.doesNotMatch(await ui.page.evaluate(() => JSON.stringify([sessionStorage, localStorage])), /ssword/);

    await ui.visit('keys?key=secret');
    await ui.sees(/alice/i, ui.role('region', 'Selected key').getByRole('alert'));
    await ui.lists('.tree li a', ['app/', 'range-b', 'single']);
    for (const key of ['single', 'range-b']) {
      await ui.visit(`keys?key=${key}`);
      await ui.sees(`${key} Edit Delete`, ui.role('region', 'Selected key'));
    }
    await ui.visit('keys?key=app/a');
    await ui.sees('app/a Edit', ui.role('region', 'Selected key'));
    await ui.click('Edit');
    await ui.type('Value', 'unsaved text');
    await auth('user/changepw', { name: 'alice', password: 'new' });
    await enter('alice', 'new');
    await ui.role('dialog', 'Sign in').waitFor({ state: 'detached' });
    await ui.confirm('Save');
    await ui.sees(/by alice.*unsaved text/, ui.role('region', 'History'));
  });

  it('an expired login asks for the password again', async test => {
    const [node] = await startNodes(1, ['--login-lifetime-seconds', '3']);
    const auth = (path, body = {}) => node.call('POST', `/v3/auth/${path}`, body);
    await auth('user/add', { name: 'root', password: 'secret' });
    await auth('user/grant', { user: 'root', role: 'root' });
    await auth('enable');
    const ui = await open(test, node, 'keys');
    await ui.type('User', 'root');
    await ui.page.getByLabel('Password or token').fill('secret');
    await ui.page.keyboard.press('Enter');
    await ui.sees(/log in again/, ui.role('dialog', 'Sign in'));
  });
};
