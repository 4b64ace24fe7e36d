// Takes changes back: first a dry run, then the transactions. Keys that changed later are never overwritten.

import { send } from '../api.js';
import { field } from '../bytes.js';
import { announce, badge, dialog, fill, go, h, keyText, load, table } from '../dom.js';
import { count } from '../format.js';

const SHOWN_KEYS = 50;

const EFFECTS = {
  restore: ['restore', 'good'],
  delete: ['delete', 'bad'],
  none: ['no change', 'plain'],
  conflict: ['skip: changed meanwhile', 'warn'],
  leased: ['skip: has a lease', 'warn'],
  expired: ['skip: expired', 'warn'],
};

const isWritten = ({ action }) => action === 'restore' || action === 'delete';
const isSkipped = entry => !isWritten(entry) && entry.action !== 'none';
const keysOf = (entries, test) => count(entries.filter(test).length, 'key');

/** Sends one request for each page, and adds its keys to `entries`. Stops when the dialog is closed. */
async function run(request, entries, progress) {
  let cursor;
  do {
    const page = await send('POST', 'v1/undo', { ...request, cursor });
    entries.push(...page.keys);
    cursor = page.cursor;
    fill(progress, cursor && `${count(entries.length, 'key')} so far…`);
  } while (cursor && progress.isConnected);
}

const effects = entries => [
  table('Effect', ['Key', 'Effect'], entries.slice(0, SHOWN_KEYS).map(entry =>
    [keyText(field(entry, 'key')), badge(...(EFFECTS[entry.action] ?? [entry.action]))])),
  entries.length > SHOWN_KEYS && h('p.hint', `and ${count(entries.length - SHOWN_KEYS, 'more key')}`),
];

/** Opens the dialog for a body of `/v1/undo`. */
export function undo(heading, request, preview) {
  const [plan, progress] = [h('div.stack', { role: 'status' }), h('div.hint')];
  async function submit() {
    const done = [];
    await run({ ...request, apply: true }, done, progress).catch(error => {
      throw new Error(`Stopped after ${keysOf(done, isWritten)}: ${error.message}`);
    });
    const result = `Changed ${keysOf(done, isWritten)}, skipped ${keysOf(done, isSkipped)}.`;
    if (!done.some(({ action }) => action === 'conflict')) {
      announce(result);
      return go();
    }
    fill(plan, h('div.notice.warn', result), effects(done.filter(isSkipped)));
    confirm.remove();
    fill(cancel, 'Close').focus();
    cancel.addEventListener('click', () => go());
    return false;
  }
  const { confirm, cancel } = dialog({ heading, content: [plan, progress], action: 'Apply', disabled: true, submit });
  load(plan, async () => {
    const entries = [];
    await run(request, entries, progress);
    confirm.disabled = !entries.some(isWritten);
    const summary = `This changes ${keysOf(entries, isWritten)} and skips ${keysOf(entries, isSkipped)}.`;
    return [h('p', summary), effects(entries), !confirm.disabled && preview];
  });
}
