// One key: its value, its lifetime and its history. The panel follows the changes of other clients.

import { mayKey } from '../account.js';
import { get, readKey } from '../api.js';
import { hasCrlf } from '../bytes.js';
import { button, empty, facts, fill, h, keyText, update } from '../dom.js';
import { follow, followPages } from '../follow.js';
import { duration, size } from '../format.js';
import { valueView } from '../value.js';
import { deleteKey, editKey } from './editor.js';
import { historyPage, lastChange } from './history.js';
import { leaseLink } from './leases.js';

async function expiry(record) {
  // The lease can have expired since, or belong to another client.
  const source = record.lease ? await get(`v1/leases/${record.lease}`).catch(() => ({})) : record;
  if (source.remaining_seconds !== undefined) return `in ${duration(source.remaining_seconds)}`;
  return record.lease ? 'with its lease' : 'never';
}

export function keyPanel(key, signal) {
  const [actions, value] = [h('div.buttons'), h('div.stack')];
  const choice = {};
  let record, head;

  async function reload() {
    record = await readKey(key);
    const remove = () => deleteKey({ remaining_seconds: head?.remaining_seconds, ...record });
    update(actions, record && mayKey('write', key) && [button('Edit', () => editKey(record)), button('Delete', remove)]);
    fill(value, record ? valueView(record.value, choice) : empty('This key does not exist.'));
  }

  /** The value can be large, so it is read again only when it has changed. */
  async function metadata() {
    head = await readKey(key, { keys_only: true, with_ttl: true });
    if (record === undefined || head?.mod_revision !== record?.mod_revision) await reload();
    return record && head && facts({
      Size: size(record.value.length),
      'Line ends': hasCrlf(record.value) && 'CRLF',
      Revision: record.mod_revision,
      'Created at revision': record.create_revision,
      Version: record.version,
      Expires: await expiry(head),
      Lease: record.lease && leaseLink(record.lease),
    });
  }

  return [
    h('section.card.padded', { 'aria-label': 'Selected key' },
      h('div.bar', h('h2', { tabindex: -1 }, keyText(key)), actions), follow(signal, metadata), value),
    h('section.card.padded', { 'aria-label': 'History' },
      h('h2', 'History'), followPages(signal, () => lastChange(key), () => historyPage(key))),
  ];
}
