// @ts-check
// The difference between a past state of a prefix and its current one, with undo.

import { mayKey } from '../account.js';
import { get } from '../api.js';
import { field } from '../bytes.js';
import { button, empty, h } from '../dom.js';
import { followPages } from '../follow.js';
import { latestRevision } from '../log.js';
import { differencePages } from './differences.js';
import { origin } from './history.js';
import { undo } from './undo.js';

/**
 * @import { Span } from '../cautions.js'
 * @import { Change } from '../log.js'
 * @import { Scope } from './log.js'
 */

/** The oldest revision can be trimmed at any moment. */
const OLDEST_ATTEMPTS = 3;
/** A time as the console prints it, or as kvctl does. */
const TIME = /^(\d{4}-\d\d-\d\d)[ T](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(?:UTC|Z)?$/;
const DURATION = /^(\d+(\.\d+)?(ms|s|m|h|d))+$/;
/** The node's clock is known only roughly. With this margin, a comparison since the time of a change includes it. */
const MARGIN_MS = 1000;

/**
 * The parameter of `/v1/diff` for the typed start of a comparison.
 * @param {string} since
 * @returns {Promise<{ from_revision?: string | number, ago?: string }>}
 */
async function startOf(since) {
  if (/^\d+$/.test(since)) return { from_revision: since };
  if (DURATION.test(since)) return { ago: since };
  const [, day, clock] = since.match(TIME) ?? [];
  const timeMs = Date.parse(`${day}T${clock}Z`);
  if (Number.isNaN(timeMs)) {
    throw new Error('Enter a duration such as 10m, a time in UTC such as 2026-03-02 09:14:07, or a revision.');
  }
  const sentMs = performance.now();
  const { time_ms } = await get('v1/cluster');
  if (timeMs > time_ms + MARGIN_MS) throw new Error('This time is in the future. Times are in UTC.');
  return { ago: `${Math.ceil(time_ms + performance.now() - sentMs + MARGIN_MS - timeMs)}ms` };
}

/**
 * The older revision to compare with. `isCut`: the time is before the history, so the revision is its oldest.
 * @param {Span} span
 * @param {string} since
 * @returns {Promise<{ from: number, isCut: boolean }>}
 */
async function olderRevision(span, since) {
  let start = await startOf(since);
  const isTime = start.ago !== undefined;
  for (let attempt = 0; ; attempt++) {
    try {
      return { from: (await get('v1/diff', { ...span, ...start, limit: 1 })).from_revision, isCut: attempt > 0 };
    } catch (error) {
      if (!isTime || error.code !== 'compacted' || attempt === OLDEST_ATTEMPTS) throw error;
    }
    start = { from_revision: (await get('v1/history', { ...span, limit: 1, keys_only: true })).oldest_revision };
  }
}

/**
 * @param {Scope} scope
 * @param {string} since
 * @param {number} newest
 */
async function compare({ prefix, spans }, since, newest) {
  const { from, isCut } = await olderRevision(spans[0], since);
  // All pages and the undo must refer to the same two revisions.
  const to = Math.max(from, newest);
  let isWritable = false;
  const items = await differencePages(spans, async query => {
    /** @type {{ differences: { before?: object, change: Change }[], cursor: ?string }} */
    const page = await get('v1/diff', { ...query, from_revision: from, to_revision: to });
    const differences = page.differences.map(each => ({
      key: field(each, 'key'),
      before: each.before,
      after: each.change,
      note: [h('span.hint', `revision ${each.change.revision}`), origin(each.change)],
    }));
    isWritable ||= differences.some(({ key }) => mayKey('write', key));
    return { differences, cursor: page.cursor };
  });
  const notice = isCut && h('div.notice.info',
    `The history is too short for this time. The comparison starts at the oldest revision, ${from}.` +
    (from === 1 ? ' The store was empty then, so an undo deletes all of these keys.' : ''));
  if (!items.length) return [notice, empty(`No key differs from its state after revision ${from}.`)];
  const request = { revisions: `${from + 1}-${to}`, ...(prefix && { prefix_base64: btoa(prefix) }) };
  const undoAll = () => undo(`Return to revision ${from}`, request, { isOfAll: !prefix });
  return [
    notice,
    h('div.bar', h('h2', `From revision ${from} to ${to}`), isWritable && button('Undo all', undoAll)),
    items,
  ];
}

/**
 * @param {Scope} scope
 * @param {string} since A duration, a time or a revision.
 */
export const comparison = (scope, since) => followPages(scope.signal,
  latestRevision(scope.spans, () => true, scope.signal), newest => compare(scope, since, newest));
