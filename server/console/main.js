// The frame of the console: navigation, theme, and the state of the connection.
//
// The address `#/VIEW?PARAMETERS` selects a view. A view is a function of its parameters and of a signal that
// is aborted when the user leaves it. It returns its elements.

import { account, identify, signIn } from './account.js';
import { keepRenewing } from './api.js';
import { fromQuery } from './bytes.js';
import { badge, fill, h, href, sentence, update } from './dom.js';
import { count, time } from './format.js';
import { warnings } from './health.js';
import { cluster, monitor, onCluster } from './monitor.js';
import { changesView } from './views/changes.js';
import { clusterView } from './views/cluster.js';
import { keysView } from './views/keys.js';
import { leasesView } from './views/leases.js';
import { liveView } from './views/live.js';
import { locksView } from './views/locks.js';
import { membersView } from './views/members.js';
import { topView } from './views/top.js';
import { usersView } from './views/users.js';

const VIEWS = [
  { path: 'cluster', name: 'Cluster', render: clusterView },
  { path: 'top', name: 'Top', render: topView },
  { path: 'keys', name: 'Keys', render: keysView },
  { path: 'changes', name: 'Changes', render: changesView },
  { path: 'live', name: 'Live', render: liveView },
  { path: 'leases', name: 'Leases', render: leasesView },
  { path: 'locks', name: 'Locks', render: locksView },
  { path: 'members', name: 'Members', render: membersView },
  { path: 'users', name: 'Users', render: usersView },
];
const THEME = 'raftkv-theme';

const byId = id => document.getElementById(id);
let leave;

function route() {
  const [, path, query = ''] = location.hash.match(/^#\/(\w+)(.*)/) ?? [];
  const view = VIEWS.find(each => each.path === path) ?? VIEWS[0];
  leave?.abort();
  leave = new AbortController();
  document.title = `${view.name} · raftkv`;
  fill(byId('views'), VIEWS.map(each =>
    h('a', { href: href(each.path), 'aria-current': each === view && 'page' }, each.name)));
  fill(document.querySelector('main'), view.render(fromQuery(query), leave.signal));
}

function healthBadge() {
  if (cluster.error) return badge('disconnected', 'bad');
  const found = [...warnings(cluster)].filter(({ kind }) => kind !== 'info');
  if (!found.length) return badge('healthy', 'good');
  return badge(count(found.length, 'warning'), found.some(({ kind }) => kind === 'bad') ? 'bad' : 'warn');
}

function connectionNotice() {
  const { self, members, timeMs, error } = cluster;
  const others = members.filter(member => member.http && member.id !== self.id);
  const link = ({ id, http }) => [' ', h('a', { href: `${location.protocol}//${http}/ui/${location.hash}` }, id)];
  return h('div.notice.bad',
    h('strong', error.code === 'unreachable' ? `${self?.id ?? 'The node'} does not answer.` : sentence(error.message)),
    self && ` This page shows the state of ${time(timeMs)} and keeps trying.`,
    others.length > 0 && [' Continue on another node:', others.map(link)]);
}

function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  localStorage.setItem(THEME, theme);
  fill(byId('theme'), `Theme: ${theme}`);
  byId('theme').onclick = () => setTheme({ auto: 'dark', dark: 'light' }[theme] ?? 'auto');
}

setTheme(localStorage.getItem(THEME) ?? 'auto');
keepRenewing();
// After a failure the user has no rights, and the monitor reports the cause.
const tryToIdentify = () => identify().then(() => true, () => false);
let isIdentified = await tryToIdentify();

const forever = new AbortController().signal;
onCluster(forever, async () => {
  update(byId('health'), healthBadge(), cluster.self && h('span', `via ${cluster.self.id}`));
  update(byId('connection'), cluster.error && connectionNotice());
  if (isIdentified || cluster.error) return;
  isIdentified = await tryToIdentify();
  if (isIdentified) route();
});
monitor(forever);

addEventListener('hashchange', () => {
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();
  route();
  document.querySelector('h1').focus();
});
route();
if (account.tokens && !account.name && !account.admin && !account.read_ranges.length) signIn();
