// The list of leases, and one lease with its keys.

import { may, mayKey } from '../account.js';
import { get, send } from '../api.js';
import { field, fromText, readable } from '../bytes.js';
import { dialog } from '../dialog.js';
import { announce, button, empty, facts, form, go, h, href, input, keyLink, labelled, table, title } from '../dom.js';
import { follow } from '../follow.js';
import { count, duration, number } from '../format.js';

const SHOWN_KEYS = 100;

const path = id => `v1/leases/${encodeURIComponent(id)}`;

export const leaseLink = id => h('a.mono', { href: href('leases', { id }) }, id);

function revoke(id) {
  const content = h('div.stack');
  const { confirm, closed } = dialog({
    heading: `Revoke lease ${id}`,
    content,
    action: 'Revoke',
    kind: 'danger',
    disabled: true,
    async submit() {
      const { deleted } = await send('DELETE', path(id));
      announce(`Revoked the lease and deleted ${count(deleted, 'key')}.`);
      go(href('leases'));
    },
  });
  content.append(...follow(closed, async () => {
    const { key_count } = await get(path(id));
    confirm.disabled = false;
    return h('p', `This deletes its ${count(key_count, 'key')} and releases its locks. It cannot be undone.`);
  }));
}

/**
 * The first keys of a lease that the user may read, and the number of the others.
 * @param {{ keys: object[], key_count: number }} lease
 */
function keyList({ keys, key_count }) {
  const shown = keys.map(entry => field(entry, 'key')).filter(key => mayKey('read', key)).slice(0, SHOWN_KEYS);
  const others = key_count - shown.length;
  return [
    shown.length > 0 && h('ul', { 'aria-label': 'Keys' }, shown.map(key => h('li', keyLink(key)))),
    others > 0 && h('p.hint', shown.length ? `and ${count(others, 'more key')}` : `${count(others, 'key')} without access`),
  ];
}

async function oneLease(wanted) {
  const lease = await get(path(wanted));
  const keys = lease.keys.map(entry => field(entry, 'key'));
  return h('div.card.padded',
    h('div.bar', h('h2', h('span.mono', lease.id)),
      keys.every(key => mayKey('write', key)) && button('Revoke', () => revoke(lease.id))),
    facts({
      'Time to live': duration(lease.ttl_seconds),
      'Expires in': duration(lease.remaining_seconds),
      Keys: number(lease.key_count),
    }),
    keyList(lease));
}

async function leaseList(start) {
  if (!may('read', '')) return h('div.card', empty('Enter an id. The list of all leases needs access to all keys.'));
  const { leases, cursor } = await get('v1/leases', { cursor: start, with_keys: true });
  const rows = leases.map(lease => [
    leaseLink(lease.id), lease.key_count ? keyList(lease) : '–', duration(lease.remaining_seconds), duration(lease.ttl_seconds),
  ]);
  const columns = ['Lease', 'Keys', 'Expires in', 'Time to live'];
  return [
    h('div.card', rows.length ? table('Leases', columns, rows) : empty('There is no lease.')),
    h('div.buttons',
      start && h('a.button', { href: href('leases') }, 'First page'),
      cursor && h('a.button', { href: href('leases', { cursor }) }, 'Next page')),
  ];
}

export function leasesView({ id, cursor }, signal) {
  const text = input({ value: readable(id ?? ''), placeholder: 'All leases' });
  return [
    title('Leases'),
    form(() => go(href('leases', { id: fromText(text.value.trim()) || null })),
      h('div.fields', labelled('Lease id', text), h('button.primary', 'Show'))),
    follow(signal, () => (id ? oneLease(id) : leaseList(cursor))),
  ];
}
