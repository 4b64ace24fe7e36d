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
};
