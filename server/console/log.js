// @ts-check
// Reads the history of some ranges of keys as one list of revisions, newest first.

import { mayKey } from './account.js';
import { get } from './api.js';
import { field } from './bytes.js';

/**
 * @import { Span } from './cautions.js'
 *
 * @typedef {object} Change An item of `/v1/history`. It also has the fields of bytes `key` and `value`.
 * @property {number} revision
 * @property {boolean} deleted
 * @property {string} [time]
 * @property {string} [author]
 * @property {string} [lease]
 * @property {{ lease?: string, remaining_seconds?: number }} [before]
 *
 * @typedef {object} Entry The changes of one revision.
 * @property {number} revision
 * @property {string} [time]
 * @property {string} [author]
 * @property {string[]} keys The first of its keys.
 * @property {Record<'created' | 'changed' | 'deleted', number>} counts
 * @property {boolean} isPartial It has more changes than were counted.
 * @property {boolean} isRoutine It has only changed keys with leases, or removed expired keys.
 * @property {boolean} isWritable The user may write one of its keys.
 *
 * @typedef {object} Reader The history of one range.
 * @property {Span} span
 * @property {Change[]} changes Those that were read, and are in no entry yet.
 * @property {number} next The newest revision that has not been read completely, or 0 at the end.
 * @property {string} [cursor]
 */

const NAMED_KEYS = 3;
const MAX_COUNTED_KEYS = 10_000;
const FIRST_PAGE_CHANGES = 100;
/** Requests after which `take` returns fewer entries than it was asked for, or even none. */
const [REQUESTS_FOR_SOME, REQUESTS_FOR_NONE] = [20, 200];

/**
 * The history does not say why a key was deleted. But an expiry has no author, and its value has no time left.
 * @param {Change} change
 */
function isRoutine({ deleted, lease, author, before }) {
  if (deleted) return Boolean(before?.lease) || (before?.remaining_seconds === 0 && !author);
  return Boolean(lease && (!before || before.lease));
}

/** @param {Entry} entry */
export const keyCount = ({ counts }) => counts.created + counts.changed + counts.deleted;

/**
 * @param {Change} change
 * @returns {Entry}
 */
const newEntry = ({ revision, time, author }) => ({
  revision, time, author, keys: [], counts: { created: 0, changed: 0, deleted: 0 }, isPartial: false, isRoutine: true, isWritable: false,
});

/**
 * @param {Entry} entry
 * @param {Change} change
 */
function add(entry, change) {
  const key = field(change, 'key');
  if (entry.keys.length < NAMED_KEYS) entry.keys.push(key);
  entry.counts[change.deleted ? 'deleted' : change.before ? 'changed' : 'created']++;
  entry.isRoutine &&= isRoutine(change);
  entry.isWritable ||= mayKey('write', key);
}

/** @param {Reader} reader */
const head = reader => reader.changes[0]?.revision ?? reader.next;

export class Log {
  /** @type {Reader[]} */
  #readers;
  #after;
  #isWanted;
  /** @type {Entry[]} */
  #found = [];
  /** @type {Entry | null} */
  #incomplete = null;

  /**
   * @param {Span[]} spans At least one, in the order of their keys.
   * @param {{ newest: number, after?: number, isWanted: (entry: Entry) => boolean }} selection
   */
  constructor(spans, { newest, after = 0, isWanted }) {
    this.#readers = spans.map(span => /** @type {Reader} */ ({ span, changes: [], next: newest }));
    this.#after = after;
    this.#isWanted = isWanted;
  }

  /** The newest revision that `take` has yet to look at, or 0 at the end. */
  get position() {
    const revision = this.#incomplete?.revision ?? head(this.#leading());
    return revision > this.#after ? revision : 0;
  }

  /**
   * Returns the next entries. After an error it can be called again.
   * @param {number} limit
   * @param {AbortSignal} signal
   */
  async take(limit, signal) {
    let requests = -this.#readers.length;
    while (this.position && this.#found.length < limit && !signal.aborted) {
      const [reader, entry] = [this.#leading(), this.#incomplete];
      if (entry && head(reader) < entry.revision) {
        if (this.#isWanted(entry)) this.#found.push(entry);
        this.#incomplete = null;
      } else if (reader.changes.length) {
        add((this.#incomplete ??= newEntry(reader.changes[0])), reader.changes.shift());
      } else if (entry && keyCount(entry) >= MAX_COUNTED_KEYS) {
        Object.assign(entry, { isPartial: true, isRoutine: false });
        Object.assign(reader, { next: entry.revision - 1, cursor: undefined });
      } else if (requests++ < (this.#found.length ? REQUESTS_FOR_SOME : REQUESTS_FOR_NONE)) await this.#read(reader);
      else break;
    }
    return this.#found.splice(0);
  }

  /** The reader with the newest revision. Of several it is the first, so the keys of a revision ascend. */
  #leading() {
    return this.#readers.reduce((best, reader) => (head(reader) > head(best) ? reader : best));
  }

  /** @param {Reader} reader */
  async #read(reader) {
    const { span, next, cursor } = reader;
    const limit = cursor ? null : FIRST_PAGE_CHANGES;
    try {
      const page = await get('v1/history', { ...span, revision: next, cursor, limit, keys_only: true });
      Object.assign(reader, { changes: page.changes, next: page.next_revision ?? 0, cursor: page.cursor });
    } catch (error) {
      // The oldest changes leave the history all the time, also between two pages.
      if (error.code !== 'compacted') throw error;
      if (this.#incomplete?.revision === next) this.#incomplete = null;
      reader.next = 0;
    }
  }
}

/**
 * Returns a function that tells up to which revision a list of these changes has to be read. Its result changes only
 * when there is a new entry, or when it cannot rule that out.
 * @param {Span[]} spans
 * @param {(entry: Entry) => boolean} isWanted
 * @param {AbortSignal} signal
 * @returns {() => Promise<number>}
 */
export function latestRevision(spans, isWanted, signal) {
  let [latest, checked] = [0, 0];
  return async () => {
    const { revision: newest } = await get('v1/kv', { ...spans[0], limit: 1, keys_only: true });
    const log = new Log(spans, { newest, after: checked, isWanted });
    if (!checked || newest < checked || (await log.take(1, signal)).length || log.position) latest = newest;
    checked = newest;
    return latest;
  };
}
