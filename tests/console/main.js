// All tests, in one browser. Several run at a time, because they mostly wait for the next poll of their page.

import { after, describe } from 'node:test';

import access from './access.js';
import { browser } from './browser.js';
import cluster from './cluster.js';
import current from './current.js';
import dialogs from './dialogs.js';
import folders from './folders.js';
import history from './history.js';
import keys from './keys.js';
import log from './log.js';
import rights from './rights.js';
import { stopServers } from './servers.js';
import tls from './tls.js';
import top from './top.js';
import users from './users.js';

describe('console', { concurrency: 3 }, () => {
  after(() => Promise.all([browser.close(), stopServers()]));
  for (const addTests of [cluster, keys, folders, history, log, current, dialogs, access, rights, users, tls, top]) addTests();
});
