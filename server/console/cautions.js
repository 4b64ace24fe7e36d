// @ts-check
// Probable mistakes in changes of users, roles and tokens. They include those that kvctl checks for.

import { prefixEnd, showKey, toText } from './bytes.js';
import { time } from './format.js';

/**
 * @typedef {{ name: string, roles: string[], has_password: boolean }} User
 * @typedef {{ name: string, user: string, created: string | null, expires: string | null }} Token
 * @typedef {{ users: User[], tokens: Token[] }} Logins
 * @typedef {{ from: string, to: string | null }} Span Keys as byte strings. `to` is null if they have no end.
 */

/** The user that always exists while authentication is enabled, and the role that permits everything. */
export const ROOT = 'root';

/** @param {Span} span */
export const isKey = ({ from, to }) => from !== '' && to === `${from}\0`;

/** @param {Span} span */
const isPrefix = ({ from, to }) => to === prefixEnd(from);

/** @param {Span} span */
export function describe(span) {
  const { from, to } = span;
  if (!from) return to === null ? 'all keys' : `all keys before ${showKey(to)}`;
  if (isKey(span)) return `key ${showKey(from)}`;
  if (isPrefix(span)) return `prefix ${showKey(from)}`;
  return to === null ? `keys from ${showKey(from)}` : `keys from ${showKey(from)} to ${showKey(to)}`;
}

/**
 * The doubt about a typed name or key that begins or ends with a space, which is hard to see.
 * @param {string} bytes
 * @returns {string | null}
 */
export const spaced = bytes =>
  (/^\s|\s$/.test(toText(bytes) ?? '') ? `"${showKey(bytes)}" begins or ends with a space, which is part of it.` : null);

/**
 * The doubt about typed keys that look like a pattern, a folder or a list, that begin at the first key, or whose
 * prefix ends within a word.
 * @param {Span} span
 * @returns {string | null}
 */
export function mistyped(span) {
  const only = `This permits only the ${describe(span)}`;
  if (!span.from) return `This permits ${describe(span)}.`;
  if (!isKey(span) && !isPrefix(span)) return spaced(span.from) ?? spaced(span.to ?? '');
  if (spaced(span.from)) return spaced(span.from);
  if (span.from.includes('*')) return `${only}: * is no wildcard, and a prefix needs none.`;
  if (span.from.includes(',')) return `${only}: a comma separates nothing, so grant each key or prefix separately.`;
  if (isKey(span)) return span.from.endsWith('/') ? `${only}: the keys below it need a prefix.` : null;
  if (!/[\p{Alphabetic}\p{N}]$/u.test(toText(span.from) ?? '')) return null;
  const prefix = showKey(span.from);
  return `This also permits keys such as ${prefix}2/secret. For only the folder, enter ${prefix}/.`;
}

/**
 * The doubt about a change that takes the last lasting way in which an administrator can log in.
 * @param {Logins} before
 * @param {Logins} after
 * @param {string | null} certified The name in the certificate of this browser. Other certificates are unknown.
 * @param {number} nowMs
 * @returns {string | null}
 */
export function lockout(before, after, certified, nowMs) {
  /** @param {Logins} logins */
  function endMs({ users, tokens }) {
    const administrators = users.filter(user => user.roles.includes(ROOT));
    if (administrators.some(user => user.has_password || user.name === certified)) return Infinity;
    const names = new Set(administrators.map(user => user.name));
    return tokens.filter(token => names.has(token.user))
      .reduce((end, token) => Math.max(end, token.expires ? Date.parse(token.expires) : Infinity), nowMs);
  }
  const end = endMs(after);
  if (end >= endMs(before)) return null;
  const when = end > nowMs ? `From ${time(end)} on, when the last token expires,` : 'After this change';
  return `${when} no administrator has a password or a token. Only a client certificate could still manage the cluster.`;
}
