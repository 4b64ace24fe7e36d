// One key: its value, its lifetime and its history. The panel follows the changes of other clients.

import { mayKey } from '../account.js';
import { get, poll, readKey } from '../api.js';
import { hasCrlf } from '../bytes.js';
import { button, empty, facts, fill, h, keyText, load, problem, update } from '../dom.js';
import { duration, size } from '../format.js';
import { valueView } from '../value.js';
import { deleteKey, editKey } from './editor.js';
import { historyPage } from './history.js';
import { leaseLink } from './leases.js';

async function expiry(record) {
  // The lease can have expired since, or belong to another client.
  const source = record.lease ? await get(`v1/leases/${record.lease}`).catch(() => ({})) : record;
  if (source.remaining_seconds !== undefined) return `in ${duration(source.remaining_seconds)}`;
  return record.lease ? 'with its lease' : 'never';
}

export function keyPanel(key, signal) {
  const [actions, errors, metadata, past] = [h('div.buttons'), h('div'), h('div'), h('div.stack')];
  const value = h('div.stack', empty('Loading…'));
  const choice = {};
  let record, isHistoryCurrent;

  async function reload() {
    record = await readKey(key);
    update(actions, record && mayKey('write', key) &&
      [button('Edit', () => editKey(record)), button('Delete', () => deleteKey(record))]);
    fill(value, record ? valueView(record.value, choice) : empty('This key does not exist.'));
    isHistoryCurrent = false;
  }

  async function refresh() {
    const head = await readKey(key, { keys_only: true, with_ttl: true });
    if (record === undefined || head?.mod_revision !== record?.mod_revision) await reload();
    // The history of a busy key stands still while the user works in it.
    if (!isHistoryCurrent && !past.matches(':focus-within')) {
      isHistoryCurrent = true;
      load(past, () => historyPage(key));
    }
    update(metadata, record && head && facts({
      Size: size(record.value.length),
      'Line ends': hasCrlf(record.value) && 'CRLF',
      Revision: record.mod_revision,
      'Created at revision': record.create_revision,
      Version: record.version,
      Expires: await expiry(head),
      Lease: record.lease && leaseLink(record.lease),
    }));
  }

  poll(signal, () => refresh().then(() => fill(errors), error => {
    update(errors, problem(error));
    if (record === undefined) fill(value);
  }));
  return [
    h('section.card.padded', { 'aria-label': 'Selected key' },
      h('div.bar', h('h2', { tabindex: -1 }, keyText(key)), actions), errors, metadata, value),
    h('section.card.padded', { 'aria-label': 'History' }, h('h2', 'History'), past),
  ];
}
