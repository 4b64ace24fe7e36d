// Locks, elections and semaphores. Each is a queue of keys `NAME/LEASE`, ordered by their creation.

import { may } from '../account.js';
import { collect, decoded, get, poll } from '../api.js';
import { field, parseKey, showKey } from '../bytes.js';
import {
  badge, empty, fill, form, go, h, href, input, keyText, labelled, problem, table, title, update,
} from '../dom.js';
import { duration, number } from '../format.js';
import { excerpt } from '../value.js';

const MAX_LOCKS = 25;
const MAX_QUEUE_KEYS = 1000;
const SHOWN_PLACES = 50;

/** The name of the lock that a key belongs to, or null. Clients of etcd have other forms of the lease id. */
function lockOf(key, lease) {
  const [, name, id] = key.match(/^(.*)\/(-?[0-9a-f]+)$/s) ?? [];
  if (/^[0-9a-f]{16}$/.test(id)) return name;
  if (!lease || !id) return null;
  const isOwn = [16, 10].some(base => id === BigInt.asIntN(64, BigInt(`0x${lease}`)).toString(base));
  return isOwn ? name : null;
}

/** Finds locks through their leases, without a scan of the keys. `known` keeps the results for the next poll. */
async function findLocks(leases, known, signal) {
  const earlier = new Map(known);
  const names = new Set();
  known.clear();
  for (const { id, key_count } of leases.filter(lease => lease.key_count > 0)) {
    if (names.size > MAX_LOCKS || signal.aborted) break;
    const state = `${id} ${key_count}`;
    known.set(state, earlier.get(state) ?? (await locksOfLease(id)));
    for (const name of known.get(state)) names.add(name);
  }
  return [...names].sort();
}

async function locksOfLease(id) {
  try {
    const { keys } = await get(`v1/leases/${id}`);
    return keys.map(entry => lockOf(field(entry, 'key'), id)).filter(name => name !== null);
  } catch (error) {
    if (error.code === 'lease_not_found') return [];
    throw error;
  }
}

async function lockCard(name, leases) {
  // Lease ids are hexadecimal digits, possibly after a minus sign.
  const { kvs, cursor } = await collect('v1/kv', 'kvs', { from: `${name}/-`, to: `${name}/g`, limit: MAX_QUEUE_KEYS });
  const card = (note, content) =>
    h('section.card', h('div.bar', h('h2', keyText(name)), h('span.hint', note)), content);
  if (cursor) return card('', empty(`The holder is unknown: this name has ${number(MAX_QUEUE_KEYS)} keys or more.`));
  const queue = kvs.map(decoded).filter(({ key, lease }) => lockOf(key, lease) === name);
  if (!queue.length) return card('', empty('This lock is free.'));
  queue.sort((a, b) => a.create_revision - b.create_revision);
  const rows = queue.slice(0, SHOWN_PLACES).map((record, at) => [
    at === 0 ? badge('holds', 'good') : badge(`waits (${at})`),
    h('span.mono', excerpt(record.value) || '–'),
    record.create_revision,
    h('a.mono', { href: href('keys', { prefix: `${name}/`, key: record.key }) }, record.lease ?? 'none'),
    duration(leases.find(({ id }) => id === record.lease)?.remaining_seconds),
  ]);
  const columns = ['State', 'Owner', 'Fencing token', 'Lease', 'Expires in'];
  return card(`${number(queue.length - 1)} waiting`, table(showKey(name), columns, rows));
}

export function locksView({ name = '' }, signal) {
  const [errors, content] = [h('div'), h('div.stack.locks', empty('Loading…'))];
  const known = new Map();

  async function refresh() {
    const mayList = may('read', '');
    const { leases, cursor } = mayList ? await get('v1/leases') : { leases: [] };
    const names = name ? [name] : await findLocks(leases, known, signal);
    const cards = await Promise.all(names.slice(0, MAX_LOCKS).map(each => lockCard(each, leases)));
    const isPartial = !name && (cursor || names.length > MAX_LOCKS);
    const nothing = mayList ? 'No lock was found.' : 'Enter a name. The list of all locks needs access to all keys.';
    update(content,
      isPartial && h('div.notice.info', 'There are too many locks or leases for a complete list. Enter a name.'),
      cards.length ? cards : h('div.card', empty(nothing)));
  }
  poll(signal, () => refresh().then(() => fill(errors), error => update(errors, problem(error))));

  const text = input({ value: showKey(name), placeholder: 'All locks' });
  return [
    title('Locks'),
    form(() => go(href('locks', { name: parseKey(text.value) })),
      h('div.fields', labelled('Name', text), h('button.primary', 'Show'))),
    errors,
    content,
    h('p.hint', 'Elections and semaphores use the same queues. With N permits, the first N entries are holders.'),
  ];
}
