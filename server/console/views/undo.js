// Takes changes back: first a dry run, then the transactions. Keys that changed later are never overwritten.

import { send } from '../api.js';
import { field } from '../bytes.js';
import { announce, badge, button, dialog, fill, go, h, keyText, load, table } from '../dom.js';
import { count } from '../format.js';

const SHOWN_KEYS = 50;
/** The first request reads all older values before it writes. */
const TIMEOUT_MS = 600_000;

const EFFECTS = {
  restore: ['restore', 'good'],
  delete: ['delete', 'bad'],
  none: ['no change', 'plain'],
  conflict: ['skip: changed meanwhile', 'warn'],
  leased: ['skip: has a lease', 'warn'],
  expired: ['skip: expired', 'warn'],
};

const isRestored = ({ action }) => action === 'restore';
const isDeleted = ({ action }) => action === 'delete';
const isWritten = entry => isRestored(entry) || isDeleted(entry);
const isSkipped = entry => !isWritten(entry) && entry.action !== 'none';
const keysOf = (entries, test) => count(entries.filter(test).length, 'key');
const totals = (entries, [restore, remove, skip]) => `${restore} ${keysOf(entries, isRestored)}, ` +
  `${remove} ${keysOf(entries, isDeleted)} and ${skip} ${keysOf(entries, isSkipped)}`;

/**
 * Sends one request for each page after `state.cursor`, and records the keys and the revisions of the writes.
 * A dry run stops when the dialog is closed.
 */
async function run(request, state, progress) {
  do {
    const page = await send('POST', 'v1/undo', { ...request, cursor: state.cursor }, TIMEOUT_MS);
    state.entries.push(...page.keys);
    state.cursor = page.cursor;
    if (page.keys.some(isWritten)) {
      state.written = { to_revision: page.revision - 1, ...state.written, until_revision: page.revision };
    }
    fill(progress, page.cursor && `${count(state.entries.length, 'key')} so far…`);
  } while (state.cursor && (request.apply || progress.isConnected));
}

const effects = entries => [
  table('Effect', ['Key', 'Effect'], entries.slice(0, SHOWN_KEYS).map(entry =>
    [keyText(field(entry, 'key')), badge(...(EFFECTS[entry.action] ?? [entry.action]))])),
  entries.length > SHOWN_KEYS && h('p.hint', `and ${count(entries.length - SHOWN_KEYS, 'more key')}`),
];

/** Opens the dialog for a body of `/v1/undo`. */
export function undo(heading, request, preview) {
  const [plan, progress] = [h('div.stack', { role: 'status' }), h('div.hint')];
  const done = { entries: [] };
  const isOfAll = request.prefix_base64 === '';
  async function apply() {
    cancel.disabled = true;
    try {
      // The user has confirmed the dry run, even if it covers all keys.
      await run({ ...request, apply: true, ...(isOfAll && { all: true }) }, done, progress);
    } catch (error) {
      if (!done.cursor) throw error;
      const stopped = `Stopped after ${totals(done.entries, ['restoring', 'deleting', 'skipping'])}`;
      if (!plan.isConnected) announce(`${stopped}.`);
      fill(confirm, 'Continue');
      throw new Error(`${stopped}: ${error.message}`);
    } finally {
      cancel.disabled = false;
    }
  }
  function takeBack() {
    plan.closest('dialog').close();
    undo(`Return to revision ${done.written.to_revision}`, { ...request, ...done.written });
  }
  async function submit() {
    await apply();
    const result = `${totals(done.entries, ['Restored', 'deleted', 'skipped'])}.`;
    const skipped = done.entries.filter(isSkipped);
    if (!plan.isConnected) return announce(result);
    // The history of a key has its own button that takes this back.
    if (request.key_base64 && !skipped.length) {
      announce(result);
      return go();
    }
    fill(plan, h(`div.notice.${skipped.length ? 'warn' : 'info'}`, result), skipped.length > 0 && effects(skipped));
    confirm.replaceWith(done.written ? button('Take back', takeBack) : '');
    fill(cancel, 'Close').focus();
    cancel.addEventListener('click', () => go());
    return false;
  }
  const objection = () => (cancel.disabled || done.cursor) && 'The undo is not complete.';
  const { confirm, cancel } =
    dialog({ heading, content: [plan, progress], action: 'Apply', disabled: true, submit, objection });
  load(plan, async () => {
    const entries = [];
    await run(request, { entries }, progress);
    confirm.disabled = !entries.some(isWritten);
    if (isOfAll || entries.some(isDeleted)) confirm.className = 'danger';
    return [
      isOfAll && h('div.notice.warn', 'The prefix is empty, so this applies to all keys of the store.'),
      h('p', `This ${totals(entries, ['restores', 'deletes', 'skips'])}.`),
      effects(entries),
      !confirm.disabled && preview,
    ];
  });
}
