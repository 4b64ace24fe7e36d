// Polls the state of the cluster for all views, and keeps the recent traffic for charts.

import { get } from './api.js';
import { Metrics, traffic } from './metrics.js';
import { poll } from './poll.js';

export const CHART_SECONDS = 120;

const changes = new EventTarget();

/** The last known state. `error` is set while the node of this page does not answer, or is no member. */
export const cluster = { self: null, members: [], leader: null, timeMs: 0, traffic: [], error: null };

/** Calls `listener` after each poll, and at once if a state is known. */
export function onCluster(signal, listener) {
  changes.addEventListener('change', listener, { signal });
  if (cluster.self) listener();
}

/** Entries that the leader has committed and the member has not stored. */
function lag(member, leader) {
  if (member === leader) return 0;
  const stored = leader?.metrics.get(`follower_match_index{member="${member.id}"}`);
  // A new leader reports 0 until the member has answered it.
  if (stored > 0) return Math.max(0, leader.metrics.get('commit_index') - stored);
  return Math.max(0, leader?.status.commit_index - member.status?.applied_index);
}

function record(survey) {
  if (survey.time_ms === cluster.timeMs) return;
  const seconds = (survey.time_ms - cluster.timeMs) / 1000;
  const members = survey.members.map(member => {
    const metrics = new Metrics(member.metrics);
    const earlier = cluster.members.find(({ id }) => id === member.id);
    const increases = seconds > 0 ? metrics.since(earlier?.metrics) : null;
    return { ...member, metrics, increases, traffic: traffic(increases, seconds) };
  });
  // A deposed leader can report its former role for a moment.
  const leaders = members.filter(member => member.status?.role === 'leader');
  const [leader] = leaders.sort((a, b) => b.status.term - a.status.term);
  for (const member of members) member.lag = lag(member, leader);
  const total = traffic(members.flatMap(member => member.increases ?? []), seconds);
  Object.assign(cluster, { members, leader, timeMs: survey.time_ms });
  cluster.traffic = [...cluster.traffic, { ...total, timeMs: survey.time_ms }]
    .filter(({ timeMs }) => timeMs <= survey.time_ms && survey.time_ms - timeMs < CHART_SECONDS * 1000);
}

async function refreshCluster() {
  try {
    const [self, survey] = await Promise.all([get('status'), get('v1/cluster')]);
    cluster.self = self;
    // A removed node knows no members. The last known ones are where the user can continue.
    if (!survey.members.some(({ id }) => id === self.id)) {
      throw new Error(`${self.id} is not a member: ${self.not_ready_because}`);
    }
    record(survey);
    cluster.error = null;
  } catch (error) {
    cluster.error = error;
  }
  changes.dispatchEvent(new Event('change'));
}

export const monitor = signal => poll(signal, refreshCluster);
