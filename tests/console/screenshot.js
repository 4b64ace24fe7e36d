// Takes the pictures for the documentation. It runs at the top of the repository.

import { browser, open } from './browser.js';
import { startNodes, stopServers } from './servers.js';

const [node] = await startNodes(3);
const names = ['features/dark-mode', 'limits/api', 'regions/eu', 'cache', 'log-level', 'mail', 'payments', 'search'];
for (const name of names) await node.set(`config/${name}`, '');
for (const [host, pool_size] of [['db1.internal', 20], ['db1.internal', 50], ['db2.internal', 50]]) {
  await node.set('config/database', JSON.stringify({ host, pool_size, tls: true }));
}
const viewport = { width: 1100, height: 648 };
const ui = await open(null, node, 'keys?prefix=config/&key=config/database', { viewport });
await ui.sees(/healthy.*payments.*Version 3.*Undo/);
await ui.page.screenshot({ path: 'docs/applications/console.png' });

// The README has half a line for its picture, so the window is small.
const frame = 'body::after { content: ""; position: fixed; inset: 0; border: 2px solid var(--line); }';
await node.set('shop/payments', JSON.stringify({ currency: 'EUR', limit: 5000 }));
await node.setAll(12, at => `shop/prices/${at + 1}`);
const mistake = await node.set('shop/payments', JSON.stringify({ currency: 'EUR', limit: 50 }));
await node.call('DELETE', '/v1/kv?prefix=shop/prices/');
for (const colorScheme of ['light', 'dark']) {
  const options = { viewport: { width: 700, height: 515 }, colorScheme, bypassCSP: true };
  const changes = await open(null, node, 'changes?prefix=shop/', options);
  await changes.click(`Revision ${mistake}`);
  await changes.sees(/healthy.*Undo.*5000/);
  await changes.page.evaluate(() => scrollTo(0, 0));
  await changes.page.screenshot({ path: `docs/images/undo-${colorScheme}.png`, style: frame });
}
await Promise.all([browser.close(), stopServers()]);
