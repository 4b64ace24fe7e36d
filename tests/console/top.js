// The view Top.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { open } from './browser.js';
import { startNodes } from './servers.js';

export default () => {
  it('top shows the clients of another node as text, and names a missing member', async test => {
    const [shown, watched] = await startNodes(2);
    const prefix = '<img src=x onerror=alert(1)>\n/';
    const end = new AbortController();
    test.after(() => end.abort());
    const watch = key => fetch(`${watched.url}/v1/watch?prefix=${encodeURIComponent(key)}`, { signal: end.signal });
    const watches = await Promise.all([1, 2, 3].map(() => watch(prefix)));
    assert.ok(watches.every(response => response.ok));

    const ui = await open(test, shown, 'top');
    await ui.sees(/anonymous 127\.0\.0\.1 .* 3 \S+ \S+ total/, ui.role('table', 'Load'));
    await ui.choose('By', 'Prefix');
    await ui.click('Show');
    await ui.lists('table a', ['<img src=x onerror=alert(1)>\\x0a/']);
    await ui.isAccessible();
    await ui.fitsPhone();

    await watched.kill();
    await ui.sees('The clients of node2 are missing');
    await ui.lists('table a', []);
    // An unused response would be collected, which ends its watch.
    await Promise.allSettled(watches.map(response => response.body.cancel()));
  });

  it('top and the overview show the rate limits in force', async test => {
    const [node] = await startNodes(1);
    await node.call('POST', '/v1/limits', { user: 'batch', rate: 0 });
    await node.call('POST', '/v1/limits', { prefix: '<b>jobs/', bytes: 2048, for_seconds: 36000 });
    const overview = await open(test, node, 'cluster');
    await overview.sees('The cluster has 2 rate limits');

    const ui = await open(test, node, 'top');
    await ui.sees(/user batch 0 – never prefix <b>jobs\/ – 2 KiB in 10 h/, ui.role('table', 'Rate limits'));
    await ui.isAccessible();
    await ui.fitsPhone();
  });

  it('top shows the size limits, and the overview warns of a full prefix', async test => {
    const [node] = await startNodes(1);
    await node.call('POST', '/v1/size-limits', { prefix: '<b>"ä"/', max_bytes: 2048 });
    await node.call('POST', '/v1/size-limits', { prefix: 'shop/', max_bytes: 1024 });
    await node.call('POST', '/set', { key: '<b>"ä"/k', value: 'v'.repeat(2039) });
    const overview = await open(test, node, 'cluster');
    await overview.sees('More than 80 % of 1 size limit is used');

    const ui = await open(test, node, 'top');
    await ui.sees(/<b>"ä"\/ 2 KiB 2 KiB 100 % shop\/ 0 B 1 KiB 0 %/, ui.role('table', 'Size limits'));
    await ui.isAccessible();
    await ui.fitsPhone();
  });
};
