// The range of a mirror, and the refusal of a read outside of it.

import { toBytes, toKey, type Fields } from './keys.js';
import type { KeyValue } from './records.js';

/** The keys that a mirror and all of its views can know. */
export class Bounds {
  readonly #fields: Fields;

  constructor(fields: Fields) {
    this.#fields = fields;
  }

  /** Passes on the result of a lookup, but throws if it has missed a key outside of the range. */
  checked(key: string, record: KeyValue | undefined): KeyValue | undefined {
    if (!record) this.#check(key);
    return record;
  }

  /** Makes the reads of a map throw for a key outside of the range. It still equals a plain `Map`. */
  guard(records: Map<string, KeyValue>): Map<string, KeyValue> {
    const get = (key: string) => this.checked(key, Map.prototype.get.call(records, key) as KeyValue | undefined);
    return Object.defineProperties(records, { get: { value: get }, has: { value: (key: string) => !!get(key) } });
  }

  #check(key: string): void {
    if (this.#contains(toBytes(key))) return;
    const { prefix, from, key: only } = this.#fields;
    const advice = from
      ? `pass a full key of the range that begins at '${toKey(from)}'`
      : `pass the full key, such as '${prefix ? toKey(prefix) + key : toKey(only ?? '')}'`;
    throw new TypeError(`the key '${key}' is outside of the mirror's range: ${advice}`);
  }

  #contains(bytes: Buffer): boolean {
    const { prefix, from, to, key } = this.#fields;
    if (prefix) return bytes.subarray(0, prefix.length).equals(prefix);
    if (from) return bytes.compare(from) >= 0 && (!to || bytes.compare(to) < 0);
    return key?.equals(bytes) ?? true;
  }
}
