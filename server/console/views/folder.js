// Actions on all keys with a prefix: export and deletion.

import { get, send, usage } from '../api.js';
import { folderOf, showKey } from '../bytes.js';
import { announce, command, dialog, download, fill, go, h, href, keyText, load } from '../dom.js';
import { count, size } from '../format.js';

const PAGE_KEYS = 10_000;

const subject = prefix => h('p', prefix ? ['All keys that begin with ', keyText(prefix)] : 'All keys');

/** A line as `kvctl export` writes it. Fields without a value are left out. */
function line({ key, key_base64, value, value_base64, remaining_seconds, lease }) {
  const lifetime = lease ? { lease } : { ttl_seconds: remaining_seconds };
  return `${JSON.stringify({ key, key_base64, value, value_base64, ...lifetime })}\n`;
}

/** Reads all pages at one revision. Returns null if the dialog was closed meanwhile. */
async function readExport(prefix, progress) {
  const parts = [];
  let [keys, page] = [0, {}];
  do {
    page = await get('v1/kv', { prefix, with_ttl: true, limit: PAGE_KEYS, cursor: page.cursor });
    if (!progress.isConnected) return null;
    const kept = page.kvs.filter(record => record.lease || record.remaining_seconds !== 0);
    parts.push(new Blob(kept.map(line)));
    keys += kept.length;
    fill(progress, `${count(keys, 'key')} so far…`);
  } while (page.cursor);
  const { revision } = page;
  const [start, end] = [{ start: { revision } }, { end: { keys, revision } }].map(mark => `${JSON.stringify(mark)}\n`);
  return { file: new Blob([start, ...parts, end]), keys, revision };
}

export function exportFolder(prefix) {
  const progress = h('p.hint', { role: 'status' });
  dialog({
    heading: 'Export folder',
    content: [
      subject(prefix),
      h('p', 'The file has the keys of one revision. To restore them, run ', command('kvctl import FILE')),
      progress,
    ],
    action: 'Export',
    async submit() {
      const result = await readExport(prefix, progress);
      if (!result) return;
      const name = showKey(prefix).match(/[\p{L}\p{N}]+/gu)?.join('-').slice(0, 60) ?? 'raftkv';
      download(result.file, `${name}-${result.revision}.jsonl`);
      announce(`Exported ${count(result.keys, 'key')} of revision ${result.revision}.`);
    },
  });
}

export function deleteFolder(prefix) {
  const effect = h('div.stack', { role: 'status' });
  const range = { prefix_base64: btoa(prefix) };
  const closed = new AbortController();
  let compare;
  /** Counts the keys. The first confirmation holds only while no key is added. */
  async function preview() {
    confirm.disabled = true;
    const { keys, bytes, revision } = await usage({ prefix, limit: 1 }, closed.signal);
    const isFirst = !compare;
    compare = isFirst ? [{ ...range, create_revision: revision + 1, relation: '<' }] : [];
    confirm.disabled = keys === 0;
    fill(confirm, isFirst ? `Delete ${count(keys, 'key')}` : 'Delete anyway');
    return [
      !isFirst && h('div.notice.warn', h('strong', 'Not deleted. '), 'Keys were added meanwhile, and more may follow.'),
      h('p', `This deletes ${count(keys, 'key')} with ${size(bytes)}, also in subfolders.`),
    ];
  }
  const { confirm } = dialog({
    heading: 'Delete folder',
    content: [subject(prefix), effect],
    action: 'Delete',
    kind: 'danger',
    disabled: true,
    async submit() {
      const { succeeded, revision, results } = await send('POST', 'v1/txn', { compare, then: [{ delete: range }] });
      if (!succeeded) {
        load(fill(effect), preview);
        return false;
      }
      announce(`Deleted ${count(results[0].delete.deleted, 'key')} at revision ${revision}.`);
      go(href('keys', { prefix: folderOf(prefix.slice(0, -1)) }));
    },
  });
  effect.closest('dialog').addEventListener('close', () => closed.abort());
  load(effect, preview);
}
