// The log of the view Changes, and the undo that a change offers.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { open } from './browser.js';
import { eventually, sharedNode, startNodes } from './servers.js';

/** @import { Node } from './servers.js' */

/** @type {(node: Node, prefix: string) => Promise<string[]>} */
const contents = async (node, prefix) =>
  (await node.call('GET', `/v1/kv?prefix=${prefix}`)).kvs.map(({ key, value }) => `${key}=${value}`);

/** @param {number[]} revisions */
const headings = revisions => revisions.map(revision => `Revision ${revision}`);

export default () => {
  it('log: the undo of a deleted folder brings back its last state, and only that is taken back', async test => {
    const node = await sharedNode();
    await node.setAll(3, at => `prod/${at}`, 'old');
    await node.set('prod/1', 'new');
    await node.set('prod/feature', 'on');
    const before = await contents(node, 'prod/');
    const { revision } = await node.call('DELETE', '/v1/kv?prefix=prod/');
    const ui = await open(test, node, 'changes?prefix=prod/');
    await ui.sees(/4 deleted \S+ \S+ UTC Undo prod\/0 prod\/1 prod\/2 and 1 more key/, ui.role('article', `Revision ${revision}`));
    await ui.lists('.revision .badge', ['4 deleted', '1 created', '1 changed', '3 created']);
    await ui.click(`Revision ${revision}`);
    await ui.lists('del', ['old', 'new', 'old', 'on']);
    await ui.isAccessible();
    await ui.click(`Undo revision ${revision}`);
    await ui.sees('This restores 4 keys and deletes 0 keys');
    await ui.confirm('Apply');
    assert.deepEqual(await contents(node, 'prod/'), before);
    await ui.sees('4 created', ui.page.locator('.revision').first());

    await node.set('prod/theirs', 'stays');
    await ui.click(/^Take back/);
    await ui.sees('This restores 0 keys and deletes 4 keys');
    await ui.confirm('Apply');
    assert.deepEqual(await contents(node, 'prod/'), ['prod/theirs=stays']);
  });

  it('log: taking back a large undo leaves a key that was written between its transactions', async test => {
    const [node] = await startNodes(1);
    await node.setLarge('big/');
    const { revision } = await node.call('DELETE', '/v1/kv?prefix=big/');
    const ui = await open(test, node, 'changes?prefix=big/');
    await ui.click(`Undo revision ${revision}`);
    await ui.sees(/This restores 20 keys.*several transactions/);
    await ui.page.route('**/v1/undo', async route => {
      if (route.request().postDataJSON().cursor) await node.set('big/theirs', 'stays');
      await route.continue();
    });
    await ui.confirm('Apply');
    await ui.page.unroute('**/v1/undo');
    await ui.click(/^Take back: Restored 20 keys/);
    await ui.confirm('Apply');
    assert.deepEqual(await contents(node, 'big/'), ['big/theirs=stays']);
  });

  it('log: a save and a deletion offer their undo until the view is left', async test => {
    const node = await sharedNode();
    await node.set('offer/key', 'old');
    await node.setAll(2, at => `offer/folder/${at}`, 'v');
    const before = await contents(node, 'offer/');
    const ui = await open(test, node, 'keys?prefix=offer/&key=offer/key');
    await ui.page.clock.install();
    await ui.click('Edit');
    await ui.type('Value', 'mistake');
    await ui.confirm('Save');
    await ui.follow('folder/');
    await ui.click('Delete folder');
    await ui.sees('This deletes 2 keys');
    assert.doesNotMatch(await ui.dialog.innerText(), /cannot be undone/);
    await ui.confirm('Delete 2 keys');
    await ui.lists('.tree li a', ['key']);
    await ui.page.clock.fastForward(8000);
    await ui.isAccessible();
    for (const offer of [/^Undo: Saved offer\/key/, /^Undo: Deleted 2 keys in offer\/folder\//]) {
      await ui.click(offer);
      await ui.confirm('Apply');
    }
    assert.deepEqual(await contents(node, 'offer/'), before);
    await ui.lists('.tree li a', ['folder/', 'key']);
    await ui.lists('#announcement .plain', ['Take back', 'Take back']);
    await ui.follow('Leases');
    await ui.lists('#announcement p', []);
  });

  it('log: leases and expiries are hidden, and an undo names the key that it cannot put back', async test => {
    const node = await sharedNode();
    const plain = await node.set('routine/plain', 'v');
    const brief = await node.set('routine/brief', 'v', { ttl_seconds: 0.001 });
    await eventually(async () => assert.equal(await node.value('routine/brief'), undefined));
    await node.lock('routine/lock', 'owner');
    const { revision } = await node.call('DELETE', '/v1/kv?prefix=routine/');
    const ui = await open(test, node, 'changes?prefix=routine/');
    await ui.lists('.disclosure', headings([revision, brief, plain]));
    await ui.role('checkbox', 'Leases and expiries').check();
    await ui.lists('.revision .badge', ['2 deleted', '1 created', '1 deleted', '1 created', '1 created']);
    await ui.click(`Undo revision ${revision}`);
    await ui.sees(/This restores 1 key.*1 key cannot be put back.*routine\/lock\/\w+ skip: has a lease/);
    await ui.click('Apply');
    await ui.sees('1 key could not be put back', ui.dialog);
  });

  it('log: a large revision is a count with pages, and older revisions follow', async test => {
    const [node] = await startNodes(1);
    const small = [];
    for (let at = 0; at < 30; at++) small.unshift(await node.set('small', String(at)));
    await node.setAll(12_000, at => `large/${String(at).padStart(5, '0')}`);
    const { revision: last } = await node.call('DELETE', '/v1/kv?from=large/10500&to=large0');
    const ui = await open(test, node, `changes?until=${small[0]}`);
    await ui.lists('.disclosure', headings(small.slice(0, 25)));
    await ui.click('Older changes');
    await ui.lists('.disclosure', headings(small));

    await node.call('DELETE', '/v1/kv?prefix=large/');
    await ui.visit('changes');
    await ui.sees(/at least 10,100 deleted.*1,500 deleted.*1,000 created/);
    await ui.click(`Revision ${last}`);
    await ui.click('More keys');
    await ui.lists('.change a', Array.from({ length: 50 }, (_, at) => `large/${10_500 + at}`));
  });

  it('log: a new revision appears, but does not move a list that is in use', async test => {
    const node = await sharedNode();
    const ui = await open(test, node, 'changes?prefix=moving/');
    await ui.sees('The history has no change of these keys');
    const first = await node.set('moving/a', 'first');
    await ui.click(`Revision ${first}`);
    const second = await node.set('moving/b', 'second');
    await ui.sees('Show newer changes');
    await ui.lists('.disclosure, ins', [`Revision ${first}`, 'first']);
    await ui.click('Show newer changes');
    await ui.lists('.disclosure', headings([second, first]));
    await ui.page.setViewportSize({ width: 360, height: 800 });
    assert.ok(await ui.page.evaluate(() => document.body.scrollWidth <= innerWidth));
  });
};
