// Judges the state of a cluster: its quorum, and warnings with the commands that help.

import { count, duration, number, shellOperand, shellWord, size } from './format.js';

// The limits are those of the alerts in docs/prometheus/rules.yml.
const MAX_LAG_ENTRIES = 100_000;
const MAX_SYNC_SECONDS = 0.1;
const MIN_CERTIFICATE_SECONDS = 14 * 86400;
const MAX_SHARE_OF_FILES = 0.8;
const MAX_SHARE_OF_SIZE_LIMIT = 0.8;
const MAX_ARCHIVE_LAG_SECONDS = 60;
const MAX_LEARNER_LAG_SECONDS = 30;
const RECENT_REPAIR_SECONDS = 86400;

/** Warnings of a node that the console takes from the metrics, which it has of all members. */
const OF_CLUSTER = /^(the archive lacks|a token in use|the setting) /;

/** `spare` is the number of further voters that can fail. It is negative without a majority. */
export function quorum(members) {
  const voters = members.filter(member => member.voter);
  const reachable = voters.filter(member => member.status).length;
  const majority = Math.floor(voters.length / 2) + 1;
  return { voters: voters.length, reachable, majority, spare: reachable - majority };
}

function lowest(members, metric) {
  const values = members.map(member => member.metrics.get(metric)).filter(Number.isFinite);
  return values.length ? Math.min(...values) : null;
}

/** The age of the continuous backup, or null without one. A node that the archiver has left reports too much. */
export const archiveLag = members => lowest(members, 'archive_lag_seconds');

/** The value of `raftkv_learner_lag_seconds` that stands for an unknown lag. */
const UNKNOWN_LAG_SECONDS = 1e9;

/** The lag of a learner as text, with its seconds; null for a voter. Each report is an upper bound. */
export function learnerLag(members, { id }) {
  const seconds = lowest(members, `learner_lag_seconds{member="${id}"}`);
  return seconds === null ? null : { seconds, text: seconds < UNKNOWN_LAG_SECONDS ? duration(seconds) : 'an unknown time' };
}

/** The number of rate limits in force. */
export const rateLimits = members => Math.max(0, ...members.map(member => member.metrics.get('rate_limits') || 0));

/** For each size limit, whether its prefix is nearly full. */
export function sizeLimits(members) {
  const isFull = new Map();
  for (const { metrics } of members) {
    for (const [series, limit] of metrics.series) {
      const [, labels] = series.match(/^raftkv_prefix_limit_bytes(\{.*\})$/) ?? [];
      if (labels) isFull.set(labels, isFull.get(labels) || metrics.get(`prefix_bytes${labels}`) > MAX_SHARE_OF_SIZE_LIMIT * limit);
    }
  }
  return [...isFull.values()];
}

const warning = (kind, text, advice, command) => ({ kind, text, advice, command });

/** The repairs of a member that are under way, stopped or recent. Only the node of the page reports `known` causes. */
function* repairWarnings({ id, metrics }, known, nowSeconds) {
  for (const series of metrics.series.keys()) {
    const [, kind, step] = series.match(/^raftkv_repair\{kind="(\w+)",step="(\w+)"\}$/) ?? [];
    const isOld = nowSeconds - metrics.get(`repair_timestamp_seconds{kind="${kind}"}`) > RECENT_REPAIR_SECONDS;
    if (!kind || (step === 'done' && isOld)) continue;
    const copied = metrics.get(`repair_copied_bytes{kind="${kind}"}`);
    const progress = [kind, step.replace('_', ' '), copied > 0 && `${size(copied)} copied`].filter(Boolean).join(', ');
    const { cause, obstacle } = known.find(repair => repair.kind === kind) ?? {};
    const reason = [cause, obstacle].filter(Boolean).join('; ');
    yield warning({ stopped: 'bad', done: 'info' }[step] ?? 'warn', `Repair of ${id} (${progress})${reason && `: ${reason}`}`,
      'Its disk may be failing. Check it with', 'kvctl status');
  }
}

function* memberWarnings(member, reported, nowSeconds) {
  const { id, status, metrics } = member;
  const replace = `kvctl member replace ${shellOperand(id)}`;
  const rejoin = 'start it with --join on an empty data directory and run';
  if (!status) {
    yield warning('warn', `${id} is unreachable: ${member.error}`,
      `Start it again. If its data is lost, ${rejoin}`, replace);
    return;
  }
  if (metrics.get('is_quarantined')) {
    yield warning('bad', `The data of ${id} differs from the majority`, `Stop it, ${rejoin}`, replace);
  } else if (!status.ready) {
    yield warning('warn', `${id} is not ready: ${status.not_ready_because}`, 'Check it with', 'kvctl status');
  }
  if (metrics.get('disk_is_low')) {
    yield warning('bad', `The disk of ${id} is nearly full: ${size(metrics.get('disk_free_bytes'))} are free`,
      'Enlarge the disk, or delete keys with', 'kvctl delete --prefix PREFIX');
  } else if (member.warning && !OF_CLUSTER.test(member.warning)) {
    yield warning('warn', `${id}: ${member.warning}`, 'Check it with', 'kvctl status');
  }
  for (const text of reported.filter(text => text !== member.warning && !OF_CLUSTER.test(text))) {
    yield warning('warn', `${id}: ${text}`, 'Check it with', 'kvctl status');
  }
  for (const series of metrics.series.keys()) {
    const [, setting] = series.match(/^raftkv_setting_differs\{setting="([\w-]+)"\}$/) ?? [];
    if (!setting) continue;
    yield warning('warn', `The setting ${setting} of ${id} differs from that of other members`,
      'Give all nodes the same value. See the values with', 'kvctl status');
  }
  if (metrics.get('damaged_files_total')) {
    yield warning('bad', `${id} has found damaged files`, `Check its disk, ${rejoin}`, replace);
  }
  if (member.lag > MAX_LAG_ENTRIES) {
    yield warning('warn', `${id} lags by ${number(member.lag)} log entries`,
      `Check its disk and network. If the lag keeps growing, ${rejoin}`, replace);
  }
  if (status.role === 'leader' && (member.traffic.sync50 > MAX_SYNC_SECONDS || metrics.get('writes_slowed'))) {
    yield warning('warn', `The disk of the leader ${id} delays writes`,
      'If another voter has a faster disk, run', 'kvctl member transfer-leader');
  }
  const validSeconds = metrics.get('certificate_expires_timestamp_seconds') - nowSeconds;
  if (validSeconds < MIN_CERTIFICATE_SECONDS) {
    const host = member.address.replace(/:\d+$|[[\]]/g, '');
    yield warning('warn', `The certificate of ${id} expires in ${duration(Math.max(0, validSeconds))}`,
      'Replace its files with new ones from',
      `kvctl certificate node --renew --host ${shellWord(host)} ${shellOperand(id)}`);
  }
  if (metrics.get('process_open_fds') > MAX_SHARE_OF_FILES * metrics.get('process_max_fds')) {
    yield warning('warn', `${id} is near its limit of open files`,
      'Restart it with a higher LimitNOFILE, or after', 'ulimit -n 65536');
  }
  if (member.error) {
    yield warning('info', `The metrics of ${id} are missing: ${member.error}`,
      'Totals do not include it. Open its HTTP port to the other members with', '--http HOST:PORT');
  }
}

/** All warnings of a cluster. `kind` is `bad`, `warn` or `info`. */
export function* warnings({ self, members, leader, timeMs }) {
  const { voters, reachable, spare } = quorum(members);
  if (spare < 0) {
    yield warning('bad', `No majority: ${self.id} reaches ${reachable} of ${count(voters, 'voter')}`,
      'Start the missing nodes or repair the network. Only if they are lost permanently, copy a surviving ' +
      'data directory and run', 'raftkv recover --data-dir DIR --new-cluster');
  } else if (!leader) {
    yield warning('bad', 'No leader is reachable', 'An election takes some seconds. Check it with', 'kvctl status');
  } else if (voters % 2 === 0) {
    yield warning('info', `${voters} voters tolerate no more failures than ${voters - 1}`,
      'Start another node with --join and run', 'kvctl member add NAME');
  }
  const lag = archiveLag(members);
  if (lag > MAX_ARCHIVE_LAG_SECONDS) {
    yield warning('warn', `The archive lags by ${duration(lag)}`,
      'Check the log of kvctl archive run, and the restorable times with', 'kvctl archive status URL');
  }
  const tokenEnd = lowest(members, 'token_expires_timestamp_seconds');
  if (tokenEnd) {
    yield warning('warn', `A token in use expires in ${duration(Math.max(0, tokenEnd - timeMs / 1000))}`,
      'The logs of the nodes name it. Give its client a new one, and revoke it. Find it with', 'kvctl token list');
  }
  if (rateLimits(members)) {
    yield warning('info', `The cluster has ${count(rateLimits(members), 'rate limit')}`,
      'Refused calls count as failed. Administrators see the limits in Top, or with', 'kvctl limit list');
  }
  const full = sizeLimits(members).filter(Boolean).length;
  if (full) {
    yield warning('warn', `More than 80 % of ${count(full, 'size limit')} is used`,
      'At its limit, a prefix accepts no write that enlarges it. Administrators see the sizes in Top, or with', 'kvctl limit list');
  }
  if (self.cluster_version < self.highest_cluster_version) {
    yield warning('info',
      `The cluster version is ${self.cluster_version}, and ${self.id} supports ${self.highest_cluster_version}`,
      'When all members are upgraded and no downgrade is planned, run', 'kvctl cluster-version raise');
  }
  for (const member of members) {
    const behind = learnerLag(members, member);
    if (behind?.seconds > MAX_LEARNER_LAG_SECONDS) {
      yield warning('warn', `The learner ${member.id} lags by ${behind.text}`,
        'A recovery from it would lose those writes. Check its link and its disk, and', 'kvctl status');
    }
    yield* repairWarnings(member, (member.id === self.id && self.repairs) || [], timeMs / 1000);
    yield* memberWarnings(member, (member.id === self.id && self.warnings) || [], timeMs / 1000);
  }
}
