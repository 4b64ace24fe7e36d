// Creates, edits and deletes keys. Each write is conditional on the revision that the user has seen.

import { readKey, send } from '../api.js';
import { folderOf, fromHex, fromText, hasCrlf, isText, parseKey, showKey, toHex, toQuery, toText } from '../bytes.js';
import { dialog } from '../dialog.js';
import { announce, fill, go, h, href, input, keyText, labelled, problem, select } from '../dom.js';
import { duration } from '../format.js';
import { diffView, isDocument, isJson, jsonErrorAt } from '../value.js';
import { offerUndo } from './undo.js';

/** A text area has only line feeds, so it cannot keep a lone carriage return or mixed line ends. */
const isEditable = bytes => (bytes.includes('\r') ? hasCrlf(bytes) : isText(bytes));

function valueControl(initial) {
  const area = h('textarea', { spellcheck: 'false' });
  const format = select({ text: 'Text', json: 'JSON', hex: 'Hex' });
  const lineEnds = select({ lf: 'LF', crlf: 'CRLF' });
  const lineEndsField = labelled('Line ends', lineEnds);
  const errors = h('div');
  let shown;
  const text = () => (lineEnds.value === 'crlf' ? area.value.replaceAll('\n', '\r\n') : area.value);
  const bytes = () => (shown === 'hex' ? fromHex(area.value) : fromText(text()));
  function show(value, wanted) {
    if (wanted !== 'hex' && !isEditable(value)) throw new Error('These bytes can only be edited in the format Hex.');
    area.value = wanted === 'hex' ? toHex(value) : toText(value);
    format.value = shown = wanted;
    if (value.includes('\n')) lineEnds.value = value.includes('\r') ? 'crlf' : 'lf';
    lineEndsField.hidden = wanted === 'hex';
  }
  format.addEventListener('change', () => {
    try {
      show(bytes(), format.value);
      fill(errors);
    } catch (error) {
      format.value = shown;
      fill(errors, problem(error));
    }
  });
  if (isEditable(initial)) show(initial, isDocument(initial) ? 'json' : 'text');
  else show(initial, 'hex');
  function read() {
    if (shown !== 'json' || isJson(bytes())) return bytes();
    const at = jsonErrorAt(area.value);
    const lines = area.value.slice(0, at).split('\n');
    area.setSelectionRange(at, at + 1);
    area.focus();
    throw new Error(`The value is not valid JSON at line ${lines.length}, column ${[...lines.at(-1)].length + 1}. ` +
      'Correct it, or choose the format Text.');
  }
  const field = h('label.field.editor', h('span', 'Value'), area);
  return { area: [field, errors], format: [labelled('Format', format), lineEndsField], read };
}

function lifetimeControl(choices) {
  const kind = select({ ...choices, none: 'Unlimited', ttl: 'Time to live', lease: 'Lease' });
  const seconds = input({ type: 'number', min: 0.001, step: 'any', required: true });
  const lease = input({ required: true });
  const details = { ttl: labelled('Seconds', seconds), lease: labelled('Lease id', lease) };
  const detail = h('div.field');
  kind.addEventListener('change', () => fill(detail, details[kind.value]));
  const read = () => ({
    keep: { keep_lifetime: true },
    ttl: { ttl_seconds: seconds.valueAsNumber },
    lease: { lease: lease.value.trim() },
  })[kind.value];
  /** Replaces "Unchanged" by a choice that the user has to make. */
  function demand() {
    kind.required = true;
    Object.assign(kind.options[0], { value: '', text: 'Choose…' });
  }
  return { fields: [labelled('Lifetime', kind), detail], read, demand };
}

/** An undo skips keys with a lease, so none is offered for them. */
function report(change, revision, lease) {
  const text = `${change} at revision ${revision}.`;
  if (lease) announce(text);
  else offerUndo(text, revision);
}

/** Sets a key if it is still as in `seen`, a record or null. Returns false otherwise. */
async function save(key, seen, { value, lifetime, once }) {
  const body = { key_base64: btoa(key), value_base64: btoa(value), if_revision: seen?.mod_revision ?? 0 };
  try {
    const { revision } = await send('POST', 'set', { ...body, ...lifetime }, { once });
    report(`Saved ${showKey(key)}`, revision, seen?.lease ?? lifetime?.lease);
    return true;
  } catch (error) {
    if (error.code === 'revision_mismatch') return false;
    throw error;
  }
}

export function createKey(folder) {
  const name = input({ value: showKey(folder), required: true });
  const [value, lifetime] = [valueControl(''), lifetimeControl({})];
  dialog({
    heading: 'New key',
    content: [labelled('Key', name), value.area, h('div.fields', value.format, lifetime.fields)],
    action: 'Create',
    async submit({ once }) {
      const key = parseKey(name.value);
      if (!(await save(key, null, { value: value.read(), lifetime: lifetime.read(), once }))) {
        throw new Error('This key exists already. Choose another name, or edit the key.');
      }
      go(href('keys', { prefix: folderOf(key), key }));
    },
  });
  name.setSelectionRange(name.value.length, name.value.length);
}

export function editKey(record) {
  const [value, lifetime] = [valueControl(record.value), lifetimeControl({ keep: 'Unchanged' })];
  const conflict = h('div.stack', { tabindex: -1 });
  let seen = record;
  dialog({
    heading: 'Edit key',
    content: [keyText(record.key), value.area, h('div.fields', value.format, lifetime.fields), conflict],
    action: 'Save',
    async submit({ confirm, once }) {
      if (await save(record.key, seen, { value: value.read(), lifetime: lifetime.read(), once })) return true;
      seen = await readKey(record.key);
      if (!seen) lifetime.demand();
      const change = seen ? `changed at revision ${seen.mod_revision}` : 'deleted or has expired';
      fill(conflict,
        h('div.notice.warn', { role: 'alert' }, h('strong', 'Not saved. '),
          `The key was ${change} while you were editing. This is the other change:`),
        diffView(record.value, seen?.value ?? null),
        !seen && h('p', 'Its lifetime has ended with it. Choose one for the new key.'));
      fill(confirm, seen ? 'Overwrite' : 'Create again').className = 'danger';
      conflict.focus();
      return false;
    },
  });
}

export function deleteKey({ key, mod_revision, lease, remaining_seconds: left }) {
  const limit = lease ? 'This cannot be undone, because the key has a lease.'
    : left !== undefined && `This can be undone only until the key's time to live ends, in ${duration(left)}.`;
  dialog({
    heading: 'Delete key',
    content: [keyText(key), limit && h('div.notice.warn', limit)],
    action: 'Delete',
    kind: 'danger',
    async submit({ once }) {
      const target = `delete${toQuery({ key, if_revision: mod_revision })}`;
      const { revision } = await send('DELETE', target, undefined, { once }).catch(error => {
        throw error.code === 'revision_mismatch' ? new Error('Not deleted: the key has changed meanwhile.') : error;
      });
      report(`Deleted ${showKey(key)}`, revision, lease);
    },
  });
}
