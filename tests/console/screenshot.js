// Takes the picture for the documentation.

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
await ui.page.screenshot({ path: process.argv[2] });
await Promise.all([browser.close(), stopServers()]);
