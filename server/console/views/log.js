// @ts-check
// The latest revisions of a prefix. Each opens to its differences, and can be undone.

import { get } from '../api.js';
import { field } from '../bytes.js';
import { badge, button, empty, fill, h, keyLink, load, moreButton } from '../dom.js';
import { followPages } from '../follow.js';
import { count, number } from '../format.js';
import { Log, keyCount, latestRevision } from '../log.js';
import { differencePages } from './differences.js';
import { origin } from './history.js';
import { undo } from './undo.js';

/**
 * @import { Span } from '../cautions.js'
 * @import { Change, Entry } from '../log.js'
 * @typedef {{ prefix: string, spans: Span[], signal: AbortSignal }} Scope
 */

const PAGE_REVISIONS = 25;

/** @type {Record<string, string>} */
const TONES = { created: 'good', changed: 'info', deleted: 'bad' };

/** @param {Change} change */
function difference(change) {
  const lease = change.lease ?? change.before?.lease;
  return { key: field(change, 'key'), before: change.before, after: change, note: lease && h('span.hint', `lease ${lease}`) };
}

/**
 * @param {Span[]} spans
 * @param {number} revision
 */
const differencesAt = (spans, revision) => differencePages(spans, async query => {
  /** @type {{ changes: Change[], cursor: ?string, next_revision?: number }} */
  const { changes, cursor, next_revision } = await get('v1/history', { ...query, revision });
  return {
    differences: changes.filter(change => change.revision === revision).map(difference),
    cursor: next_revision === revision ? cursor : null,
  };
});

/**
 * @param {Entry} entry
 * @param {Scope} scope
 */
function revisionItem(entry, { prefix, spans }) {
  const { revision, keys, isPartial } = entry;
  const least = isPartial ? 'at least ' : '';
  const others = keyCount(entry) - keys.length;
  const names = h('p', keys.map(keyLink), others > 0 && h('span.hint', `and ${least}${count(others, 'more key')}`));
  const details = h('div.stack', { hidden: true });
  const toggle = button(`Revision ${revision}`, () => {
    [names.hidden, details.hidden] = [details.hidden, names.hidden];
    toggle.ariaExpanded = String(names.hidden);
    if (names.hidden) load(fill(details), () => differencesAt(spans, revision));
  }, { kind: 'disclosure' });
  toggle.ariaExpanded = 'false';
  const badges = Object.entries(entry.counts).filter(([, keys]) => keys > 0)
    .map(([kind, keys]) => badge(`${least}${number(keys)} ${kind}`, TONES[kind]));
  const heading = `Undo revision ${revision}`;
  const request = { revisions: String(revision), ...(prefix && { prefix_base64: btoa(prefix) }) };
  return h('article.revision', { 'aria-label': `Revision ${revision}` },
    h('div.bar', h('div.buttons', toggle, badges, origin(entry)),
      entry.isWritable && !entry.isRoutine && button('Undo', () => undo(heading, request), { label: heading })),
    names, details);
}

/**
 * @param {Log} log
 * @param {Scope} scope
 * @param {string} nothing The text for a page that is empty, and the last.
 * @returns {Promise<unknown>}
 */
async function page(log, scope, nothing) {
  const entries = await log.take(PAGE_REVISIONS, scope.signal);
  if (!entries.length && !log.position) return empty(nothing);
  return [
    entries.map(entry => revisionItem(entry, scope)),
    !entries.length && h('p.hint', `The search has reached revision ${log.position} without finding a change.`),
    log.position > 0 && moreButton('Older changes', () => page(log, scope, 'The history has no older change.')),
  ];
}

/**
 * @param {Scope} scope
 * @param {{ until?: number, hasRoutine: boolean }} selection `until` is the newest revision to list.
 */
export function logList(scope, { until, hasRoutine }) {
  const { spans, signal } = scope;
  const isWanted = (/** @type {Entry} */ entry) => hasRoutine || !entry.isRoutine;
  const latest = until ? async () => until : latestRevision(spans, isWanted, signal);
  const nothing = `The history has no change of these keys${hasRoutine ? '' : ', apart from leases and expiries'}.`;
  return followPages(signal, latest, newest => page(new Log(spans, { newest, isWanted }), scope, nothing));
}
