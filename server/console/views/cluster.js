// The overview: warnings, traffic, and the state of each member.

import { badge, command, empty, facts, h, prose, table, title, update } from '../dom.js';
import { count, duration, number, size } from '../format.js';
import { archiveLag, learnerLag, quorum, warnings } from '../health.js';
import { CHART_SECONDS, cluster, onCluster } from '../monitor.js';

function svg(tag, attributes, ...children) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

/** The smallest of 1, 2, 5, 10, 20 and so on, also of their fractions, that is at least `value`. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map(step => step * power).find(top => top >= value);
}

/** One bar for each recent poll, the newest on the right. `least` is the smallest top of the scale. */
function chart(figure, format, least) {
  const points = cluster.traffic.filter(point => point[figure] > 0);
  const top = roundUp(Math.max(least, ...points.map(point => point[figure])));
  const bars = points.map(point =>
    `M${CHART_SECONDS - 1 - (cluster.timeMs - point.timeMs) / 1000} 1v${-point[figure] / top}`);
  const span = duration(CHART_SECONDS);
  return h('div.chart', { role: 'img', 'aria-label': `Chart of the last ${span}, from 0 to ${format(top)}` },
    h('div.scale', h('span', format(top)), h('span', '0')),
    svg('svg', { viewBox: `0 0 ${CHART_SECONDS} 1`, preserveAspectRatio: 'none', 'aria-hidden': true },
      svg('path', { d: bars.join('') })),
    h('div.times', h('span', `${span} ago`), h('span', 'now')));
}

const tile = (name, value, detail, picture) =>
  h('section.card.tile', { 'aria-label': name }, h('h2', name), h('strong', value), h('p.hint', detail), picture);

function votersTile() {
  if (cluster.error) return tile('Reachable voters', '–', 'unknown');
  const { voters, reachable, spare } = quorum(cluster.members);
  const votes = cluster.members.filter(member => member.voter).map(member => h(member.status ? 'i.good' : 'i.bad'));
  return tile('Reachable voters', `${reachable} of ${voters}`,
    spare < 0 ? 'no majority' : `tolerates ${count(spare, 'failure')}`, h('div.votes', votes));
}

function tiles() {
  const now = (!cluster.error && cluster.traffic.at(-1)) || {};
  const median = seconds => (seconds >= 0 ? `median ${duration(seconds)}` : cluster.error ? 'unknown' : 'no requests');
  return h('div.tiles',
    votersTile(),
    tile('Requests per second', number(now.requests), `${number(now.failures)} failed`, chart('requests', number, 1)),
    tile('Write latency, p99', duration(now.write99), median(now.write50), chart('write99', duration, 0.001)),
    tile('Read latency, p99', duration(now.read99), median(now.read50), chart('read99', duration, 0.001)));
}

export function roleBadge(member) {
  if (member === cluster.leader) return badge('leader', 'info');
  return badge(member.voter ? 'voter' : 'learner');
}

export function stateBadge({ status }) {
  if (cluster.error) return badge('unknown');
  if (!status) return badge('unreachable', 'bad');
  return status.ready ? badge('ready', 'good') : badge('not ready', 'warn');
}

function memberTable() {
  const columns = ['Member', 'Role', 'State', 'Lag', 'Requests/s', 'Log sync', 'Data on disk', 'Free disk', 'Memory'];
  return table('Members', columns, cluster.members.map(member => [
    [h('strong', member.id), h('div.hint', member.address)],
    roleBadge(member),
    stateBadge(member),
    learnerLag(cluster.members, member)?.text ?? number(member.lag),
    number(member.traffic.requests),
    duration(member.traffic.sync50),
    size(member.metrics.get('base_bytes') + member.metrics.get('history_bytes')),
    size(member.metrics.get('disk_free_bytes')),
    size(member.metrics.get('process_resident_memory_bytes')),
  ]));
}

function storeFacts() {
  const { self, leader, members } = cluster;
  const total = series => members.reduce((sum, member) => sum + (member.metrics.get(series) || 0), 0);
  const lag = archiveLag(members);
  return facts({
    Revision: self.revision,
    'History reaches back': duration(self.history_seconds),
    'History since revision': leader?.metrics.get('oldest_revision') || '–',
    Term: self.term,
    Leases: number(leader?.metrics.get('leases')),
    Watches: number(total('watches')),
    'Archive lag': lag !== null && duration(lag),
    'Cluster id': self.cluster_id ?? '–',
    'Cluster version': self.cluster_version,
    'Highest cluster version': self.highest_cluster_version,
    'Preferred leaders': self.preferred_leaders?.join(', '),
  });
}

export function clusterView(_, signal) {
  const notices = h('div.stack', { role: 'status', 'aria-label': 'Warnings' });
  const content = h('div.stack', empty('Loading…'));
  // The whole document, so that a new field needs no change here. It is outside of `content`, and therefore stays open.
  const status = h('pre');
  const details = h('details.card.padded', h('summary', 'Full status of this node'), status);
  onCluster(signal, () => {
    if (!cluster.self) return;
    if (details.open || !status.textContent) status.textContent = JSON.stringify(cluster.self, null, 2);
    update(notices, [...(cluster.error ? [] : warnings(cluster))].map(warning =>
      h(`div.notice.${warning.kind}`, h('strong', prose(warning.text)),
        h('p', warning.advice, ' ', command(warning.command)))));
    update(content, tiles(), h('div.card', memberTable()), h('div.card.padded', storeFacts()));
  });
  return [title('Cluster'), notices, content, details];
}
