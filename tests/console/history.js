// History, differences, undo and live changes.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { open } from './browser.js';
import { sharedNode, startNodes } from './servers.js';

export default () => {
  it('the names of authors and of the user cannot change the direction of text', async test => {
    const node = await sharedNode();
    await node.set('signed', 'v');
    const name = 'eve\u202e\nroot';
    const ui = await open(test, node, 'cluster');
    const rewrite = (path, change) => ui.page.route(path, async route =>
      route.fulfill({ json: change(await (await route.fetch()).json()) }));
    await rewrite('**/v1/whoami', json => ({ ...json, name }));
    await rewrite('**/v1/history?*', json => ({ ...json, changes: [{ ...json.changes[0], author: name }] }));
    await ui.visit('keys?prefix=signed&key=signed');
    await ui.page.reload();
    await ui.sees('by eve\\xe2\\x80\\xae\\x0aroot');
    await ui.sees('eve\\xe2\\x80\\xae\\x0aroot', ui.page.locator('#account'));
  });

  it('the history shows differences, undoes a deletion and restores an old value', async test => {
    const node = await sharedNode();
    const valueAt = at => JSON.stringify({ first: at, same: true, last: -at });
    const revisions = [];
    for (let at = 1; at <= 12; at++) revisions.push(await node.set('past', valueAt(at)));
    const { revision } = await node.call('DELETE', '/delete?key=past');
    const ui = await open(test, node, 'keys?prefix=past&key=past');
    await ui.lists('article:nth-child(2) :is(del, ins)',
      ['  "first": 11,', '  "first": 12,', '  "last": -11', '  "last": -12']);
    await ui.click(`Undo revision ${revision}`);
    await ui.sees('This restores 1 key and deletes 0 keys');
    await ui.sees(/\d\d:\d\d:\d\d UTC/);
    assert.equal(await node.value('past'), undefined);
    await ui.confirm('Apply');
    assert.equal(await node.value('past'), valueAt(12));
    await ui.click('Older changes');
    await ui.click(`Restore revision ${revisions[0]}`);
    await ui.confirm('Apply');
    assert.equal(await node.value('past'), valueAt(1));
  });

  it('the history of a key offers the undo at the write that has changed it', async test => {
    const node = await sharedNode();
    const revisions = [];
    for (const value of ['good', 'bad', 'bad']) revisions.push(await node.set('repeated', value));
    const ui = await open(test, node, 'keys?prefix=repeated&key=repeated');
    await ui.click(`Undo revision ${revisions[1]}`);
    await ui.confirm('Apply');
    assert.equal(await node.value('repeated'), 'good');
  });

  it('the undo of a prefix keeps a key that changed after the preview', async test => {
    const [node] = await startNodes(1);
    await node.set('undo/changed', 'old');
    const since = await node.set('undo/contested', 'old');
    for (const key of ['undo/changed', 'undo/contested', 'outside']) await node.set(key, 'new');
    await node.setAll(1500, at => `undo/new/${at}`);
    const ui = await open(test, node, 'changes?prefix=undo/&since=10m');
    await ui.sees(/oldest revision, 1\. The store was empty then, so an undo deletes.*undo\/changed created/);
    await ui.type(/Since/, String(since));
    await ui.click('Compare');
    await ui.sees(/undo\/changed changed .*? old new/);
    await ui.isAccessible();
    await ui.click('More keys');
    await ui.page.locator('article').nth(49).waitFor();
    await ui.click('Undo all');
    await ui.sees('This restores 2 keys and deletes 1,500 keys');
    await ui.lists('dialog .danger', ['Apply']);
    await ui.fitsPhone();
    await node.set('undo/contested', 'newest');
    await ui.click('Apply');
    await ui.sees(/Restored 1 key and deleted 1,500 keys. 1 key could not be put back.*undo\/contested skip: changed meanwhile/, ui.dialog);
    const { kvs } = await node.call('GET', '/v1/kv?prefix=');
    assert.deepEqual(kvs.map(({ key, value }) => `${key}=${value}`),
      ['outside=new', 'undo/changed=old', 'undo/contested=newest']);
    await ui.page.keyboard.press('Escape');
    await ui.lists('article a', ['undo/contested']);
    await ui.click(/^Take back/);
    await ui.sees('This restores 1,501 keys');
    await ui.confirm('Apply');
    await ui.sees('Restored 1,501 keys');
    assert.equal(await node.value('undo/changed'), 'new');
  });

  it('changes start at the oldest revision, and a stopped undo continues without history', async test => {
    const [node] = await startNodes(1);
    const compact = async () => node.call('POST', '/v3/kv/compaction', { revision: await node.set('mark', '') });
    await node.setLarge('key/');
    await compact();
    await node.call('DELETE', '/v1/kv?prefix=key/');
    const ui = await open(test, node, 'changes?since=10m');
    await ui.sees(/The history is too short for this time.*oldest revision, 22.*key\/0 deleted/);
    await ui.click('Undo all');
    await ui.sees(/all keys of the store.*This restores 20 keys/);
    await ui.page.route('**/v1/undo', route => route[route.request().postDataJSON().cursor ? 'abort' : 'continue']());
    await ui.click('Apply');
    await ui.sees(/Stopped after restoring \d+ keys? and/);
    await ui.page.unroute('**/v1/undo');
    await compact();
    await ui.click('Continue');
    await ui.sees('Restored 20 keys');
    assert.equal((await node.value('key/9')).length, 600_000);
  });

  it('a failed read shows its cause and is repeated', async test => {
    const [node] = await startNodes(1);
    const ui = await open(test, node, 'changes?since=2');
    await ui.sees(/revision 2/i, ui.page.locator('main').getByRole('alert'));
    for (const value of ['old', 'new']) await node.set('key', value);
    await ui.lists('del, ins', ['old', 'new']);
  });

  it('a comparison starts at a time as the console prints it', async test => {
    const node = await sharedNode();
    const revision = await node.set('printed/key', 'v');
    const ui = await open(test, node, 'changes?prefix=printed/');
    const [time] = (await ui.role('article', `Revision ${revision}`).innerText()).match(/\S+ \S+ UTC/);
    await ui.follow('Compare');
    await ui.type(/Since/, 'yesterday');
    await ui.click('Compare');
    await ui.sees('Enter a duration such as 10m, a time in UTC');
    await ui.type(/Since/, time);
    await ui.click('Compare');
    await ui.sees(/From revision.*printed\/key created/);
  });

  it('live changes can be paused, and their list is limited', async test => {
    const node = await sharedNode();
    const ui = await open(test, node, 'live?prefix=live/');
    await ui.sees('watching');
    await ui.click('Pause');
    await node.setAll(2000, at => `live/${at}`, 'a\u2028b: c');
    await node.call('DELETE', '/delete?key=live/7');
    await ui.sees('2,001 changes');
    await ui.lists('tbody tr', []);
    await ui.click('Resume');
    await ui.sees('deleted live/7', ui.page.locator('tbody tr').first());
    assert.equal(await ui.page.locator('tbody tr').count(), 200);
  });
};
