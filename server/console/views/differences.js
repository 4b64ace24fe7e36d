// @ts-check
// Pages of keys, each with the difference between its old and its new value.

import { field } from '../bytes.js';
import { h, keyLink, moreButton } from '../dom.js';
import { diffView } from '../value.js';
import { changeBadge } from './history.js';

/**
 * @import { Span } from '../cautions.js'
 * @typedef {{ key: string, before?: object, after: { deleted: boolean }, note: unknown }} Difference
 * @typedef {(query: object) => Promise<{ differences: Difference[], cursor: ?string }>} Read Reads a page of one range.
 */

const PAGE_KEYS = 25;

/** @param {Difference} difference */
const item = ({ key, before, after, note }) => h('article.change',
  h('div.buttons', keyLink(key), changeBadge({ deleted: after.deleted, created: !before }), note),
  diffView(field(before, 'value'), field(after, 'value')));

/**
 * The first differences of some ranges, and a button for the next ones. The result is empty if there are none.
 * @param {Span[]} spans
 * @param {Read} read
 * @param {?string} [cursor]
 * @returns {Promise<HTMLElement[]>}
 */
export async function differencePages(spans, read, cursor) {
  const items = [];
  while (spans.length && items.length < PAGE_KEYS) {
    const page = await read({ ...spans[0], cursor, limit: PAGE_KEYS - items.length });
    items.push(...page.differences.map(item));
    cursor = page.cursor;
    if (!cursor) spans = spans.slice(1);
  }
  return spans.length ? [...items, moreButton('More keys', () => differencePages(spans, read, cursor))] : items;
}
