// Views that follow what other clients and other nodes do.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { open } from './browser.js';
import { eventually, sharedNode, startNodes } from './servers.js';

const WATCH = /\/v1\/watch/;

export default () => {
  it('current: the tree follows other clients, and keeps the focus', async test => {
    const node = await sharedNode();
    await node.set('tree/b', 'v');
    const ui = await open(test, node, 'keys?prefix=tree/');
    await ui.lists('.tree li, .total', ['b7 B', '1 key · 7 B']);
    await ui.role('link', 'b').focus();
    await node.set('tree/a', 'vv');
    await ui.lists('.tree li, .total', ['a8 B', 'b7 B', '2 keys · 15 B']);
    assert.equal(await ui.page.evaluate(() => document.activeElement.textContent), 'b');
  });

  it('current: a lease that takes another lock, and then ends', async test => {
    const [node] = await startNodes(1);
    const lease = await node.lock('first', 'owner');
    const ui = await open(test, node, 'locks');
    await ui.lists('h2', ['first']);
    const then = [{ delete: { key: `first/${lease}` } }, { put: { key: `second/${lease}`, value: 'owner', lease } }];
    await node.call('POST', '/v1/txn', { then });
    await ui.lists('h2', ['second']);
    await ui.visit('locks?name=second/');
    await ui.sees(/second 0 waiting.*holds owner/);
    await ui.follow(lease);
    await ui.sees('Time to live 60 min');
    await node.call('DELETE', `/v1/leases/${lease}`);
    await ui.sees('does not exist');
    await ui.lists('dt', []);
  });

  it('current: a member that has not answered a new leader has no lag', async test => {
    const node = await sharedNode();
    const { members: [own] } = await node.call('GET', '/v1/cluster');
    const metrics = 'raftkv_commit_index 3837\nraftkv_follower_match_index{member="node2"} 0\n';
    const members = [{ ...own, metrics }, { id: 'node2', address: 'dead', voter: true, error: 'refused' }];
    const ui = await open(test, node, 'cluster');
    await ui.page.route('**/v1/cluster', route => route.fulfill({ json: { time_ms: Date.now(), members } }));
    await ui.lists('td[data-column=Lag]', ['0', '–']);
  });

  it('current: Live misses nothing while its first connection fails, or while its tab is hidden', async test => {
    const node = await sharedNode();
    const ui = await open(test, node, 'cluster');
    await ui.sees('via node1');
    await ui.page.route(WATCH, route => route.abort());
    await ui.visit('live?prefix=unseen/');
    await ui.sees('reconnecting');
    await node.set('unseen/early', '');
    await ui.page.unroute(WATCH);
    await ui.lists('td a', ['unseen/early']);

    /** @param {boolean} hidden */
    const setHidden = hidden => ui.page.evaluate(value => {
      Object.defineProperty(document, 'hidden', { value, configurable: true });
      document.dispatchEvent(new Event('visibilitychange'));
    }, hidden);
    const closed = ui.page.waitForEvent('requestfailed', request => WATCH.test(request.url()));
    await setHidden(true);
    await closed;
    await node.set('unseen/hidden', '');
    await setHidden(false);
    await ui.lists('td a', ['unseen/hidden', 'unseen/early']);
  });

  it('current: a sign-in at a restarted node without a majority names the missing leader', async test => {
    const [own, other] = await startNodes(2);
    test.after(() => own.kill());
    await own.secure();
    const ui = await open(test, own, 'keys');
    await ui.type('User', 'root');
    await ui.page.getByLabel('Password or token').fill('root');
    await Promise.all([own.kill(), other.kill()]);
    own.start([...own.flags, '--request-timeout-ms', '11000']);
    await eventually(() => fetch(`${own.url}/healthz`));
    await ui.page.keyboard.press('Enter');
    await ui.sees(/leader/, ui.dialog.getByRole('alert'));
  });
};
