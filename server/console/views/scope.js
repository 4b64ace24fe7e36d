// @ts-check
// Tells a user with few rights which keys a view covers.

import { account, may, readableSpans } from '../account.js';
import { describe } from '../cautions.js';
import { h } from '../dom.js';
import { count } from '../format.js';

const NAMED_SPANS = 5;

/**
 * The error for a prefix of which the user may read nothing.
 * @param {string} prefix
 */
export function unreadable(prefix) {
  if (account.access_control === null) return new Error('The node has not yet been able to tell your permissions.');
  return new Error(`You may not read any key${prefix ? ' with this prefix' : ''}. Users shows your permissions.`);
}

/**
 * The readable parts of a prefix. Throws an error if there is none.
 * @param {string} prefix
 */
export function checkReadable(prefix) {
  const spans = readableSpans(prefix);
  if (!spans.length) throw unreadable(prefix);
  return spans;
}

/**
 * Names the readable parts of a prefix, unless the user may read all or none of it.
 * @param {string} prefix
 */
export function scopeHint(prefix) {
  const spans = readableSpans(prefix);
  const others = spans.length - NAMED_SPANS;
  return spans.length > 0 && !may('read', prefix) && h('p.hint', 'You see only what you may read: ',
    spans.slice(0, NAMED_SPANS).map((span, at) => [at > 0 && ', ', h('bdi', describe(span))]),
    others > 0 && ` and ${count(others, 'more range')}`, '.');
}
