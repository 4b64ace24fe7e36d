// Locks, elections and semaphores. Each is a queue of keys `NAME/LEASE`, ordered by their creation.

import { may } from '../account.js';
import { collect, decoded, get } from '../api.js';
import { field, parseKey, showKey } from '../bytes.js';
import { badge, empty, form, go, h, href, input, keyText, labelled, table, title } from '../dom.js';
import { costly, follow } from '../follow.js';
import { duration, number } from '../format.js';
import { excerpt } from '../value.js';
import { leaseLink } from './leases.js';

const MAX_LOCKS = 25;
const MAX_LEASES = 1000;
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

/** Finds locks through their leases, without a scan of the keys. */
async function findLocks(signal) {
  const names = new Set();
  let [leases, page] = [0, {}];
  do {
    page = await get('v1/leases', { with_keys: true, cursor: page.cursor });
    leases += page.leases.length;
    for (const lease of page.leases) {
      if (names.size > MAX_LOCKS || signal.aborted) break;
      for (const entry of await keysOf(lease)) names.add(lockOf(field(entry, 'key'), lease.id));
      names.delete(null);
    }
  } while (page.cursor && leases < MAX_LEASES && names.size <= MAX_LOCKS && !signal.aborted);
  return { names: [...names].sort().slice(0, MAX_LOCKS), isPartial: Boolean(page.cursor) || names.size > MAX_LOCKS };
}

/** The list of leases has only the first keys of each. */
async function keysOf({ id, keys, key_count }) {
  try {
    return keys.length === key_count ? keys : (await get(`v1/leases/${id}`)).keys;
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
    record.lease ? leaseLink(record.lease) : 'none',
    duration(leases.find(({ id }) => id === record.lease)?.remaining_seconds),
  ]);
  const columns = ['State', 'Owner', 'Fencing token', 'Lease', 'Expires in'];
  return card(`${number(queue.length - 1)} waiting`, table(showKey(name), columns, rows));
}

export function locksView({ name = '' }, signal) {
  const mayList = may('read', '');
  // The slash at the end of a name is probably that of the lock's folder, but it can be part of the name.
  const named = { names: name ? [...new Set([name.replace(/(?<=.)\/$/s, ''), name])] : [], isPartial: false };
  const find = name || !mayList ? () => named : costly(() => findLocks(signal));

  async function cards() {
    const { names, isPartial } = await find();
    const { leases } = mayList && names.length > 0 ? await get('v1/leases') : { leases: [] };
    const nothing = mayList ? 'No lock was found.' : 'Enter a name. The list of all locks needs access to all keys.';
    return [
      isPartial && h('div.notice.info', 'There are too many locks or leases for a complete list. Enter a name.'),
      names.length ? await Promise.all(names.map(each => lockCard(each, leases))) : h('div.card', empty(nothing)),
    ];
  }

  const text = input({ value: showKey(name), placeholder: 'All locks' });
  return [
    title('Locks'),
    form(() => go(href('locks', { name: parseKey(text.value) })),
      h('div.fields', labelled('Name', text), h('button.primary', 'Show'))),
    follow(signal, cards, h('div.stack.locks', empty('Loading…'))),
    h('p.hint', 'Elections and semaphores use the same queues. With N permits, the first N entries are holders.'),
  ];
}
