// Sizes, export and deletion of folders, and leases.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { it } from 'node:test';

import { open } from './browser.js';
import { sharedNode, startNodes } from './servers.js';

export default () => {
  it('the tree shows keys and bytes of each folder, largest first on request', async test => {
    const node = await sharedNode();
    await node.setAll(2, at => `sizes/a/${at}`, 'v');
    await node.set('sizes/b', 'v'.repeat(2041));
    await node.set('sizes/c/d/e', 'v'.repeat(89));
    const ui = await open(test, node, 'keys?prefix=sizes/');
    await ui.lists('.tree li', ['a/2 keys · 20 B', 'b2 KiB', 'c/1 key · 100 B']);
    await ui.lists('.total', ['4 keys · 2.1 KiB']);
    await ui.click('Size');
    await ui.lists('.tree li', ['b2 KiB', 'c/1 key · 100 B', 'a/2 keys · 20 B']);
    await ui.isAccessible();
    await ui.follow('c/');
    await ui.lists('.tree [aria-pressed=true], .tree li', ['Size', 'd/1 key · 100 B']);
  });

  it('the export of a folder restores it after its deletion', async test => {
    const node = await sharedNode();
    await node.setAll(3, at => `folder/large/${at}`, 'v'.repeat(600_000));
    await node.set(Buffer.from('folder/\xff', 'latin1'), Buffer.from([0, 255]));
    await node.set('folder/ttl', '\ufeffé\r\n', { ttl_seconds: 36_000 });
    await node.set('folder0', 'outside');
    const listing = async () => (await node.call('GET', '/v1/kv?prefix=folder&with_ttl')).kvs.map(record =>
      [record.key, record.key_base64, record.value, record.value_base64,
        record.lease ?? Math.round(record.remaining_seconds / 3600)]);
    await node.lock('folder/lock', 'owner');
    const before = await listing();
    const ui = await open(test, node, 'keys?prefix=folder/');
    await ui.click('Export folder');
    const [download] = await Promise.all([ui.page.waitForEvent('download'), ui.confirm('Export')]);
    await ui.sees(/Exported 6 keys of revision \d+/);
    assert.match(download.suggestedFilename(), /^folder-\d+\.jsonl$/);

    await ui.click('Delete folder');
    await ui.sees(/This deletes 6 keys with 1.7 MiB.*cannot be undone completely.*keys with a lease/);
    await ui.isAccessible();
    await node.set('folder/late', '');
    await ui.click('Delete 6 keys');
    await ui.sees(/Not deleted.*This deletes 7 keys/);
    assert.equal(await node.value('folder/late'), '');
    await ui.confirm('Cancel');
    await ui.click('Delete folder');
    await ui.confirm('Delete 7 keys');
    await ui.sees('Deleted 7 keys');
    assert.deepEqual((await listing()).map(([key]) => key), ['folder0']);
    await ui.lists('.tree nav a', ['All keys']);
    assert.equal(await ui.role('button', 'Delete folder').count(), 0);

    const line = ['--endpoints', node.url, '--timeout', '60s', 'import', '--require-complete', await download.path()];
    execFileSync(join(process.env.RAFTKV_BIN_DIR, 'kvctl'), line, { stdio: 'pipe' });
    assert.deepEqual(await listing(), before);
  });

  it('leases are listed with their keys, and revoked', async test => {
    const [node] = await startNodes(1);
    const ui = await open(test, node, 'leases');
    await ui.sees('There is no lease');
    const { id } = await node.call('POST', '/v1/leases', { ttl_seconds: 36_000 });
    for (const key of ['a', 'b', '<i>', 'z']) await node.set(`service/${key}`, '', { lease: id });
    await ui.sees(`${id} service/<i> service/a service/b and 1 more key 10 h 10 h`);
    await ui.fitsPhone();
    await ui.isAccessible();
    await ui.follow(id);
    await ui.follow('service/z');
    await ui.follow(id);
    await ui.click('Revoke');
    await ui.sees('This deletes its 4 keys');
    await ui.confirm('Revoke');
    await ui.sees('There is no lease');
    assert.equal(await node.value('service/a'), undefined);
    await ui.type('Lease id', id);
    await ui.click('Show');
    await ui.sees('does not exist');
  });
};
