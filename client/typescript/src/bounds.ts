// The range of a mirror, and the warning about a read outside of it.

import { toBytes, toKey, type Fields } from './keys.js';
import type { Logger } from './log.js';
import type { KeyValue } from './records.js';

/** The keys that a mirror and all of its views can know. */
export class Bounds {
  readonly #fields: Fields;
  readonly #log: Logger;
  #hasWarned = false;

  constructor(fields: Fields, log: Logger) {
    this.#fields = fields;
    this.#log = log;
  }

  /** Returns a map whose reads notice a key outside of the range. It still equals a plain `Map`. */
  records(entries: Iterable<[string, KeyValue]>): Map<string, KeyValue> {
    const records = new Map(entries);
    const get = (key: string): KeyValue | undefined => {
      const record = Map.prototype.get.call(records, key) as KeyValue | undefined;
      if (!record && typeof key === 'string') this.#noteMissing(key);
      return record;
    };
    return Object.defineProperties(records, { get: { value: get }, has: { value: (key: string) => !!get(key) } });
  }

  #noteMissing(key: string): void {
    if (this.#hasWarned || this.#contains(toBytes(key))) return;
    this.#hasWarned = true;
    const { prefix, from, key: only } = this.#fields;
    const advice = from
      ? `pass a full key of the range that begins at '${toKey(from)}'`
      : `pass the full key, such as '${prefix ? toKey(prefix) + key : toKey(only ?? '')}'`;
    this.#log.warn(`the key '${key}' is outside of the mirror's range, so it is always missing; ${advice}`);
  }

  #contains(bytes: Buffer): boolean {
    const { prefix, from, to, key } = this.#fields;
    if (prefix) return bytes.subarray(0, prefix.length).equals(prefix);
    if (from) return bytes.compare(from) >= 0 && (!to || bytes.compare(to) < 0);
    return key?.equals(bytes) ?? true;
  }
}
