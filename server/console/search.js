// @ts-check
// Finds the keys that contain a word. The store has no index for that, so the page reads their names.

import { readableSpans } from './account.js';
import { collect } from './api.js';
import { field, readable } from './bytes.js';

const KEYS_PER_REQUEST = 5000;
/** Requests after which the user decides whether the search goes on. */
const REQUESTS = 40;

/**
 * Returns up to `limit` readable keys from `start` on, whatever the case of their letters.
 * `next` is the key at which the search continues, unless it has reached the end.
 * @param {string} word
 * @param {string} start
 * @param {number} limit
 * @param {AbortSignal} signal
 */
export async function keysWith(word, start, limit, signal) {
  const wanted = readable(word).toLowerCase();
  const entries = [];
  let requests = 0;
  for (const { from, to } of readableSpans('')) {
    if (start < from) start = from;
    while (to === null || start < to) {
      if (signal.aborted || requests++ === REQUESTS) return { entries, next: start };
      const { kvs, cursor } = await collect('v1/kv', 'kvs', { from: start, to, limit: KEYS_PER_REQUEST, keys_only: true });
      for (const record of kvs) {
        const path = field(record, 'key') ?? '';
        if (readable(path).toLowerCase().includes(wanted) && entries.push({ path }) > limit) {
          return { entries: entries.slice(0, limit), next: path };
        }
        start = `${path}\0`;
      }
      if (!cursor) break;
    }
  }
  return { entries };
}
