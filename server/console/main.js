// The frame of the console: navigation, theme, and the state of the connection.
//
// The address `#/VIEW?PARAMETERS` selects a view. A view is a function of its parameters and of a signal that
// is aborted when the user leaves it. It returns its elements, which `follow.js` keeps current. When the user's
// rights change, the view is drawn anew.

import { account, followRights, may } from './account.js';
import { keepRenewing } from './api.js';
import { fromQuery } from './bytes.js';
import { closeDialogs } from './dialog.js';
import { badge, clearAnnouncements, fill, h, href, sentence, update } from './dom.js';
import { count, time } from './format.js';
import { warnings } from './health.js';
import { cluster, monitor, onCluster } from './monitor.js';
import { changesView } from './views/changes.js';
import { clusterView } from './views/cluster.js';
import { keysView } from './views/keys.js';
import { leasesView } from './views/leases.js';
import { liveAddress, liveView } from './views/live.js';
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
const main = document.querySelector('main');
let shown, leave;

function route() {
  const [, path, query = ''] = location.hash.match(/^#\/(\w+)(.*)/) ?? [];
  const first = account.read_ranges.length > 0 && !may('read', '') ? 'keys' : 'cluster';
  const named = name => VIEWS.find(each => each.path === name);
  const view = named(path) ?? named(first);
  if (view !== shown) clearAnnouncements();
  shown = view;
  leave?.abort();
  leave = new AbortController();
  document.title = `${view.name} · raftkv`;
  fill(byId('views'), VIEWS.map(each =>
    h('a', { href: href(each.path), 'aria-current': each === view && 'page' }, each.name)));
  fill(main, view.render(fromQuery(query), leave.signal));
}

/** Draws the open view anew. Its fields keep what the user has typed, and the focus. */
function redraw() {
  const before = [...main.querySelectorAll('input')];
  const [focused, hadFocus] = [before.indexOf(document.activeElement), main.contains(document.activeElement)];
  route();
  const fields = [...main.querySelectorAll('input')];
  before.forEach(({ value, defaultValue }, at) => value !== defaultValue && fields[at] && (fields[at].value = value));
  if (hadFocus) (fields[focused] ?? main.querySelector('h1')).focus();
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
  const link = ({ id, http }) => [' ', h('a', { href: `${location.protocol}//${http}/ui/${liveAddress() ?? location.hash}` }, id)];
  return h('div.notice.bad',
    h('strong', error.code === 'unreachable' ? `${self?.id ?? 'The node'} does not answer.` : sentence(error.message)),
    timeMs > 0 && ` This page shows the state of ${time(timeMs)} and keeps trying.`,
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

const forever = new AbortController().signal;
onCluster(forever, () => {
  update(byId('health'), healthBadge(), cluster.self && h('span', `via ${cluster.self.id}`));
  update(byId('connection'), cluster.error && connectionNotice());
});
monitor(forever);

addEventListener('redraw', redraw);
addEventListener('hashchange', ({ oldURL }) => {
  if (!closeDialogs()) return history.pushState(null, '', oldURL);
  route();
  document.querySelector('h1').focus();
});
await followRights(forever);
// A node that cannot tell the rights still shows its cluster.
if (!shown) route();
