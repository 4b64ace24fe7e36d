// @ts-check
// Takes changes back: first a dry run, then the transactions. Keys that changed later are never overwritten.

import { send } from '../api.js';
import { field } from '../bytes.js';
import { dialog } from '../dialog.js';
import { announce, badge, button, fill, h, keyText, load, table } from '../dom.js';
import { count } from '../format.js';

/**
 * @typedef {{ action: string, unrestored?: boolean }} Effect It also has the field of bytes `key`.
 * @typedef {{ prefix_base64?: string, key_base64?: string, revisions?: string, apply?: boolean }} Request
 *
 * @typedef {object} Run The pages of an undo, or of its dry run, so far.
 * @property {Effect[]} effects
 * @property {string[]} written The revisions of its writes.
 * @property {?string} [cursor]
 * @property {boolean} [atomic]
 * @property {boolean} [limited]
 * @property {boolean} [hasLostPage] A page may have been written at a revision that is unknown.
 */

const SHOWN_KEYS = 50;
/** The first request reads all older values before it writes. */
const TIMEOUT_MS = 600_000;

/** @type {Record<string, [string, string]>} */
const EFFECTS = {
  restore: ['restore', 'good'],
  delete: ['delete', 'bad'],
  none: ['no change', 'plain'],
  conflict: ['skip: changed meanwhile', 'warn'],
  leased: ['skip: has a lease', 'warn'],
  expired: ['skip: expired', 'warn'],
};

/** @type {(run: Run, action: string) => number} */
const tally = (run, action) => run.effects.filter(effect => effect.action === action).length;

/** @type {(run: Run, verbs: [string, string]) => string} */
const totals = (run, [restore, remove]) =>
  `${restore} ${count(tally(run, 'restore'), 'key')} and ${remove} ${count(tally(run, 'delete'), 'key')}`;

/** @param {Run} run */
const unrestored = run => run.effects.filter(effect => effect.unrestored);

/**
 * Sends one request for each page after the cursor of `run`.
 * @param {Request} request
 * @param {Run} run
 * @param {{ progress: HTMLElement, closed: AbortSignal }} place
 */
async function advance(request, run, { progress, closed }) {
  do {
    const page = await send('POST', 'v1/undo', { ...request, cursor: run.cursor }, { timeoutMs: TIMEOUT_MS });
    run.effects.push(...page.keys);
    if (page.revisions_written) run.written.push(page.revisions_written);
    Object.assign(run, { cursor: page.cursor, atomic: page.atomic, limited: page.limited });
    fill(progress, page.cursor && `${count(run.effects.length, 'key')} so far…`);
  } while (run.cursor && !closed.aborted);
}

/** @param {Effect[]} effects */
const effectTable = effects => effects.length > 0 && [
  table('Effect', ['Key', 'Effect'], effects.slice(0, SHOWN_KEYS).map(effect => {
    const [text, tone] = EFFECTS[effect.action] ?? [effect.action];
    return [keyText(field(effect, 'key')), badge(text, tone)];
  })),
  effects.length > SHOWN_KEYS && h('p.hint', `and ${count(effects.length - SHOWN_KEYS, 'more key')}`),
];

/**
 * What a dry run has found. The keys that cannot be put back come first.
 * @param {Request} request
 * @param {Run} run
 */
function forecast({ prefix_base64 }, run) {
  const lost = unrestored(run);
  return [
    h('p', `This ${totals(run, ['restores', 'deletes'])}.`,
      prefix_base64 && [' It covers only the keys that begin with ', keyText(atob(prefix_base64))]),
    !run.effects.length && h('div.notice.info', 'These keys have not changed. If a write has repeated their values, undo the earlier one.'),
    run.limited && h('div.notice.info', 'This covers only the keys that you may read and write.'),
    run.atomic === false && h('div.notice.info', 'This needs several transactions, so other clients can see it half done.'),
    lost.length > 0 && h('div.notice.warn', `${count(lost.length, 'key')} cannot be put back.`),
    effectTable([...lost, ...run.effects.filter(effect => !effect.unrestored)]),
  ];
}

/**
 * Reports an undo, whole or in part, and offers to take back exactly the revisions that it has written.
 * @param {string} text
 * @param {Run} run
 */
function report(text, { written, hasLostPage }) {
  if (hasLostPage) announce(`${text} An earlier attempt may have written more; Changes has all of it.`);
  else if (written.length) offer(text, 'Take back', { heading: 'Take back the undo', revisions: written.join() });
  else announce(text);
}

/**
 * Opens the dialog for a body of `/v1/undo`.
 * @param {string} heading
 * @param {Request & { to_revision?: number, until_revision?: number }} request
 * @param {{ preview?: unknown, isOfAll?: boolean, onApplied?: () => void }} [options]
 */
export function undo(heading, request, { preview, isOfAll, onApplied } = {}) {
  const [plan, progress] = [h('div.stack', { role: 'status', tabindex: -1 }), h('div.hint')];
  /** @type {Run} */
  const done = { effects: [], written: [] };
  const stopped = () => `Stopped after ${totals(done, ['restoring', 'deleting'])}`;

  async function submit() {
    try {
      await advance({ ...request, apply: true }, done, { progress, closed });
    } catch (error) {
      done.hasLostPage ||= error.isUncertain;
      if (!done.cursor) throw error;
      fill(confirm, 'Continue');
      throw new Error(`${stopped()}: ${error.message}`);
    }
    const lost = unrestored(done);
    const result = `${totals(done, ['Restored', 'deleted'])}.${lost.length ? ` ${count(lost.length, 'key')} could not be put back.` : ''}`;
    onApplied?.();
    report(result, done);
    if (!lost.length) return true;
    fill(plan, h('div.notice.warn', result), effectTable(lost));
    plan.focus();
    confirm.remove();
    fill(cancel, 'Close');
    return false;
  }

  const objection = () => Boolean(done.cursor) && 'The undo is not complete. Continue it, or press Cancel.';
  const { confirm, cancel, closed } =
    dialog({ heading, content: [plan, progress], action: 'Apply', disabled: true, submit, objection });
  cancel.addEventListener('click', () => done.cursor && report(`${stopped()}.`, done));
  load(plan, async () => {
    /** @type {Run} */
    const dry = { effects: [], written: [] };
    await advance(request, dry, { progress, closed });
    confirm.disabled = tally(dry, 'restore') + tally(dry, 'delete') === 0;
    if (isOfAll || tally(dry, 'delete')) confirm.className = 'danger';
    return [
      isOfAll && !dry.limited && h('div.notice.warn', 'The prefix is empty, so this applies to all keys of the store.'),
      forecast(request, dry),
      !confirm.disabled && preview,
    ];
  });
}

/**
 * @param {string} text
 * @param {string} action
 * @param {{ heading: string, revisions: string }} undone
 */
function offer(text, action, { heading, revisions }) {
  const open = () => undo(heading, { revisions }, { onApplied: () => control.parentElement.remove() });
  const control = button(action, open, { label: `${action}: ${text}` });
  announce(text, control);
}

/**
 * Reports a change of this page, and offers its undo until the user leaves the view.
 * @param {string} text
 * @param {number} revision
 */
export const offerUndo = (text, revision) =>
  offer(text, 'Undo', { heading: `Undo revision ${revision}`, revisions: String(revision) });
