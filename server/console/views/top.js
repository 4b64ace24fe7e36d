// The load of the cluster by user, address or prefix, and its rate limits and size limits.

import { account } from '../account.js';
import { get } from '../api.js';
import { field } from '../bytes.js';
import { empty, form, go, h, href, keyText, labelled, prose, select, table, title } from '../dom.js';
import { follow } from '../follow.js';
import { duration, number, size } from '../format.js';
import { rateLimits, sizeLimits } from '../health.js';
import { cluster } from '../monitor.js';

const GROUPINGS = { user: 'User', address: 'Address', prefix: 'Prefix' };
const UNKNOWN = { user: 'anonymous', address: 'no address', prefix: 'no key' };
const DEPTHS = Object.fromEntries([1, 2, 3, 4, 5, 6, 7, 8].map(depth => [depth, String(depth)]));
const COLUMNS = ['Calls', 'Failed', 'Keys', 'In', 'Out', 'Time', 'Costly', 'Watches', 'Held'];

function consumer(row, by) {
  const [user, prefix] = [field(row, 'user'), field(row, 'prefix')];
  if (user !== null) return keyText(user);
  if (prefix) return h('a', { href: href('keys', { prefix }) }, keyText(prefix));
  if (prefix === '') return h('em', 'no folder');
  if (row.address) return [by === 'user' && [h('em', 'anonymous'), ' '], h('span.mono', row.address)];
  return h('em', UNKNOWN[by]);
}

const cells = load => [
  number(load.calls), number(load.failed), number(load.keys), size(load.bytes_in), size(load.bytes_out),
  (load.time_us / 1e6).toFixed(2), (load.costly_us / 1e6).toFixed(2), number(load.watches), size(load.held_bytes),
];

async function sample(by, depth) {
  const { rows, total, missing } = await get('v1/top', { by, depth: by === 'prefix' ? depth : null });
  const lines = rows.map(row => [consumer(row, by), ...cells(row.load)]);
  return [
    missing.map(({ id, error }) => h('div.notice.warn', prose(`The clients of ${id} are missing: ${error}`))),
    h('div.card', table('Load', [GROUPINGS[by], ...COLUMNS], [...lines, [h('em', 'total'), ...cells(total)]])),
    h('p.hint', 'Amounts are per second. Time is the average number of calls in progress. ',
      'Costly is the part of it in calls on ranges and in failed logins. Held is the memory of messages in transit.'),
  ];
}

function limitCells(limit) {
  const [user, prefix] = [field(limit, 'user'), field(limit, 'prefix')];
  const scope = user !== null ? ['user ', keyText(user)]
    : prefix !== null ? ['prefix ', prefix ? keyText(prefix) : h('em', 'empty')]
      : ['address ', h('span.mono', limit.address)];
  const end = Number.isFinite(limit.remaining_seconds) ? `in ${duration(limit.remaining_seconds)}` : 'never';
  return [scope, number(limit.rate), size(limit.bytes), end];
}

async function limitsInForce() {
  // The question would be a call in each sample, so it is asked only while there are limits.
  const { limits } = rateLimits(cluster.members) ? await get('v1/limits') : { limits: [] };
  return limits.length > 0 && h('div.card',
    table('Rate limits', ['Rate limit of', 'Calls per second', 'Bytes per second', 'Ends'], limits.map(limitCells)));
}

function sizeCells(limit) {
  const prefix = field(limit, 'prefix');
  const share = limit.bytes / limit.max_bytes;
  return [prefix ? h('a', { href: href('keys', { prefix }) }, keyText(prefix)) : h('em', 'all keys'),
    size(limit.bytes), size(limit.max_bytes), Number.isFinite(share) ? `${Math.floor(100 * share)} %` : '–'];
}

async function limitedSizes() {
  const limits = sizeLimits(cluster.members).length ? (await get('v1/size-limits')).size_limits : [];
  return limits.length > 0 && h('div.card', table('Size limits', ['Size limit of', 'Size', 'Limit', 'Used'], limits.map(sizeCells)));
}

export function topView(parameters, signal) {
  if (!account.admin) return [title('Top'), h('div.card', empty('The load of the cluster is for administrators.'))];
  const by = Object.hasOwn(GROUPINGS, parameters.by) ? parameters.by : 'user';
  const depth = Object.hasOwn(DEPTHS, parameters.depth) ? parameters.depth : '2';
  const [grouping, folders] = [Object.assign(select(GROUPINGS), { value: by }), Object.assign(select(DEPTHS), { value: depth })];
  return [
    title('Top'),
    form(() => go(href('top', { by: grouping.value, depth: grouping.value === 'prefix' ? folders.value : null })),
      h('div.fields', labelled('By', grouping), by === 'prefix' && labelled('Folders', folders), h('button.primary', 'Show'))),
    follow(signal, () => sample(by, depth), h('div.stack', empty('Counting…'))),
    follow(signal, limitsInForce, h('div')),
    follow(signal, limitedSizes, h('div')),
  ];
}
