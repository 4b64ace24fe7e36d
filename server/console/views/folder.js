// Actions on all keys with a prefix: export and deletion.

import { get, send, usage } from '../api.js';
import { folderOf, showKey } from '../bytes.js';
import { dialog } from '../dialog.js';
import { announce, command, download, fill, go, h, href, keyText, load } from '../dom.js';
import { count, size } from '../format.js';
import { offerUndo } from './undo.js';

const PAGE_KEYS = 10_000;

const subject = prefix => h('p', prefix ? ['All keys that begin with ', keyText(prefix)] : 'All keys');

/** A line as `kvctl export` writes it. Fields without a value are left out. */
function line({ key, key_base64, value, value_base64, remaining_seconds, lease }) {
  const lifetime = lease ? { lease } : { ttl_seconds: remaining_seconds };
  return `${JSON.stringify({ key, key_base64, value, value_base64, ...lifetime })}\n`;
}

/** Reads all pages at one revision. Returns null if the dialog was closed meanwhile. */
async function readExport(prefix, progress, closed) {
  const parts = [];
  let [keys, page] = [0, {}];
  do {
    page = await get('v1/kv', { prefix, with_ttl: true, limit: PAGE_KEYS, cursor: page.cursor });
    if (closed.aborted) return null;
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
  const { closed } = dialog({
    heading: 'Export folder',
    content: [
      subject(prefix),
      h('p', 'The file has the keys of one revision. To restore them, run ', command('kvctl import FILE')),
      progress,
    ],
    action: 'Export',
    isCancellable: true,
    async submit() {
      const result = await readExport(prefix, progress, closed);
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
  const hasNoLeases = { ...range, lease: null };
  /** The conditions under which the preview is true. Only the first confirmation needs the number of keys to hold. */
  let compare;
  async function preview() {
    confirm.disabled = true;
    const { keys, bytes, revision } = await usage({ prefix, limit: 1 }, closed);
    const isUndoable = keys === 0 || (await send('POST', 'v1/txn', { compare: [hasNoLeases] })).succeeded;
    const isFirst = !compare;
    compare = [isFirst && { ...range, create_revision: revision + 1, relation: '<' }, isUndoable && hasNoLeases].filter(Boolean);
    confirm.disabled = keys === 0;
    fill(confirm, isFirst ? `Delete ${count(keys, 'key')}` : 'Delete anyway');
    return [
      !isFirst && h('div.notice.warn', h('strong', 'Not deleted. '), 'The folder has changed meanwhile, and may change again.'),
      h('p', `This deletes ${count(keys, 'key')} with ${size(bytes)}, also in subfolders.`),
      !isUndoable && h('div.notice.warn', h('strong', 'This cannot be undone completely. '),
        'The folder has keys with a lease, such as those of a held lock, and an undo does not bring them back.'),
    ];
  }
  const { confirm, closed } = dialog({
    heading: 'Delete folder',
    content: [subject(prefix), effect],
    action: 'Delete',
    kind: 'danger',
    disabled: true,
    async submit({ once }) {
      const { succeeded, revision, results } = await send('POST', 'v1/txn', { compare, then: [{ delete: range }] }, { once });
      if (!succeeded) {
        load(fill(effect), preview);
        return false;
      }
      const { deleted } = results[0].delete;
      // A transaction that changes nothing reports the revision of somebody else's change.
      if (deleted) offerUndo(`Deleted ${count(deleted, 'key')} in ${showKey(prefix)} at revision ${revision}.`, revision);
      else announce('The folder was already empty.');
      go(href('keys', { prefix: folderOf(prefix.slice(0, -1)) }));
    },
  });
  load(effect, preview);
}
