// The list of leases, and one lease with its keys.

import { may, mayKey } from '../account.js';
import { get, poll, send } from '../api.js';
import { field, fromText, readable } from '../bytes.js';
import {
  announce, button, dialog, empty, facts, fill, form, go, h, href, input, keyLink, labelled, load, problem, table,
  title, update,
} from '../dom.js';
import { count, duration, number } from '../format.js';

const SHOWN_KEYS = 100;

const path = id => `v1/leases/${encodeURIComponent(id)}`;

export const leaseLink = id => h('a.mono', { href: href('leases', { id }) }, id);

function revoke(id) {
  const content = h('div');
  const { confirm } = dialog({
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
  load(content, async () => {
    const { key_count } = await get(path(id));
    confirm.disabled = false;
    return h('p', `This deletes its ${count(key_count, 'key')} and releases its locks. It cannot be undone.`);
  });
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
  return [
    h('div.bar', h('h2', h('span.mono', lease.id)),
      keys.every(key => mayKey('write', key)) && button('Revoke', () => revoke(lease.id))),
    facts({
      'Time to live': duration(lease.ttl_seconds),
      'Expires in': duration(lease.remaining_seconds),
      Keys: number(lease.key_count),
    }),
    keyList(lease),
  ];
}

function leaseList(start, signal) {
  if (!may('read', '')) return h('div.card', empty('Enter an id. The list of all leases needs access to all keys.'));
  const [errors, content] = [h('div'), h('div.stack', empty('Loading…'))];
  async function refresh() {
    const { leases, cursor } = await get('v1/leases', { cursor: start, with_keys: true });
    const rows = leases.map(lease => [
      leaseLink(lease.id), lease.key_count ? keyList(lease) : '–', duration(lease.remaining_seconds), duration(lease.ttl_seconds),
    ]);
    const columns = ['Lease', 'Keys', 'Expires in', 'Time to live'];
    update(content,
      h('div.card', rows.length ? table('Leases', columns, rows) : empty('There is no lease.')),
      h('div.buttons',
        start && h('a.button', { href: href('leases') }, 'First page'),
        cursor && h('a.button', { href: href('leases', { cursor }) }, 'Next page')));
  }
  poll(signal, () => refresh().then(() => fill(errors), error => update(errors, problem(error))));
  return [errors, content];
}

export function leasesView({ id, cursor }, signal) {
  const text = input({ value: readable(id ?? ''), placeholder: 'All leases' });
  return [
    title('Leases'),
    form(() => go(href('leases', { id: fromText(text.value.trim()) || null })),
      h('div.fields', labelled('Lease id', text), h('button.primary', 'Show'))),
    id ? load(h('div.card.padded'), () => oneLease(id)) : leaseList(cursor, signal),
  ];
}
