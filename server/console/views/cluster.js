// The overview: warnings, traffic, and the state of each member.

import { badge, command, empty, facts, h, table, title, update } from '../dom.js';
import { count, duration, number, size } from '../format.js';
import { quorum, warnings } from '../health.js';
import { CHART_POINTS, cluster, onCluster } from '../monitor.js';

function svg(tag, attributes, ...children) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

/** One bar for each recent poll, the newest on the right. */
function chart(figure) {
  const values = cluster.traffic.map(point => point[figure] || 0);
  const top = Math.max(...values) || 1;
  const bars = values.map((value, at) => `M${CHART_POINTS - values.length + at + 0.5} 1v${-value / top}`);
  const attributes = { viewBox: `0 0 ${CHART_POINTS} 1`, preserveAspectRatio: 'none', 'aria-hidden': true };
  return svg('svg', attributes, svg('path', { d: bars.join('') }));
}

const tile = (name, value, detail, picture) =>
  h('section.card.tile', { 'aria-label': name }, h('h2', name), h('strong', value), h('p.hint', detail), picture);

function tiles() {
  const now = cluster.traffic.at(-1) ?? {};
  const { voters, reachable, spare } = quorum(cluster.members);
  const votes = cluster.members.filter(member => member.voter).map(member => h(member.status ? 'i.good' : 'i.bad'));
  const median = seconds => (seconds >= 0 ? `median ${duration(seconds)}` : 'no requests');
  return h('div.tiles',
    tile('Reachable voters', `${reachable} of ${voters}`,
      spare < 0 ? 'no majority' : `tolerates ${count(spare, 'failure')}`, h('div.votes', votes)),
    tile('Requests per second', number(now.requests), `${number(now.failures)} failed`, chart('requests')),
    tile('Write latency, p99', duration(now.write99), median(now.write50), chart('write99')),
    tile('Read latency, p99', duration(now.read99), median(now.read50), chart('read99')));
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
    number(member.lag),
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
  return facts({
    Revision: self.revision,
    'History since revision': leader?.metrics.get('oldest_revision') || '–',
    Term: self.term,
    Leases: number(leader?.metrics.get('leases')),
    Watches: number(total('watches')),
    'Cluster id': self.cluster_id ?? '–',
    'Cluster version': self.cluster_version,
    'Highest cluster version': self.highest_cluster_version,
  });
}

export function clusterView(_, signal) {
  const notices = h('div.stack', { role: 'status', 'aria-label': 'Warnings' });
  const content = h('div.stack', empty('Loading…'));
  onCluster(signal, () => {
    if (!cluster.self) return;
    update(notices, [...warnings(cluster)].map(warning =>
      h(`div.notice.${warning.kind}`, h('strong', warning.text),
        h('p', warning.advice, ' ', command(warning.command)))));
    update(content, tiles(), h('div.card', memberTable()), h('div.card.padded', storeFacts()));
  });
  return [title('Cluster'), notices, content];
}
