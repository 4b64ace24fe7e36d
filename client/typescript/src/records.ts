// What reads and watches return.

import { isUtf8 } from 'node:buffer';

import type { ChangeJson, RecordJson } from './documents.js';
import { messageOf } from './errors.js';
import { fromJson, toBytes, toKey } from './keys.js';

/** A key with its value. */
export class KeyValue {
  /** The key. A byte that is not UTF-8 appears as a lone surrogate, U+DC80 to U+DCFF. All calls accept this form. */
  readonly key: string;
  /** The value. It is empty in a listing with `keysOnly`. */
  readonly value: Uint8Array;
  readonly createRevision: bigint;
  readonly modRevision: bigint;
  /** The number of writes since the key was created. */
  readonly version: bigint;
  readonly lease: string | undefined;

  /** @internal */
  constructor(json: RecordJson, key = keyOf(json)) {
    this.key = key;
    this.value = fromJson(json.value, json.value_base64);
    this.createRevision = BigInt(json.create_revision);
    this.modRevision = BigInt(json.mod_revision);
    this.version = BigInt(json.version);
    this.lease = json.lease;
  }

  /** The key as it is stored. */
  get keyBytes(): Uint8Array {
    return toBytes(this.key);
  }

  /** The value as UTF-8, with U+FFFD in place of invalid bytes. */
  get text(): string {
    return toBytes(this.value).toString();
  }

  /** Parses the value as JSON, or throws a `SyntaxError`. Nothing checks that the result is a `T`. */
  json<T = unknown>(): T {
    try {
      return JSON.parse(this.text) as T;
    } catch (cause) {
      throw new SyntaxError(`the value of '${this.key}' is not JSON: ${messageOf(cause)}`, { cause });
    }
  }

  /** The form for `JSON.stringify`: integers are text, and a value that is not UTF-8 is in `valueBase64`. */
  toJSON(): object {
    const { key, value, ...rest } = this;
    const shown = isUtf8(value) ? { value: this.text } : { valueBase64: toBytes(value).toString('base64') };
    return { key, ...shown, ...jsonOf(rest) };
  }
}

/** The records of a range at one revision. */
export interface Listing {
  records: KeyValue[];
  revision: bigint;
}

/** An entry in the history of a key. */
export interface Change {
  revision: bigint;
  /** The new record, unless the key was deleted or has expired. */
  record: KeyValue | undefined;
  time: Date | undefined;
  author: string | undefined;
}

/** The change of one key. */
export interface WatchEvent {
  key: string;
  /** The new record, unless the key was deleted or has expired. */
  record: KeyValue | undefined;
}

/** All changes of the watched keys at one revision, such as those of a transaction. */
export interface Batch {
  revision: bigint;
  events: WatchEvent[];
  /** Whether the events are the whole state instead. */
  isSnapshot: boolean;
}

/** A fencing token: the key of a holder, and the revision that created it. Later holders have greater revisions. */
export interface Token {
  key: string;
  revision: bigint;
}

/** Lets `JSON.stringify` accept a result. The method is not enumerable, so the result still equals a plain object. */
export function serializable<T extends object>(result: T): T {
  return Object.defineProperty(result, 'toJSON', { value: () => jsonOf(result) });
}

/** JSON has no `bigint`, and its numbers lose digits. It would also turn a `Map` into `{}`. */
function jsonOf(result: object): object {
  const convert = (value: unknown): unknown =>
    typeof value === 'bigint' ? value.toString() : value instanceof Map ? Object.fromEntries(value) : value;
  return Object.fromEntries(Object.entries(result).map(([name, value]) => [name, convert(value)]));
}

export function keyOf(json: RecordJson): string {
  return json.key ?? toKey(fromJson(undefined, json.key_base64));
}

export function changeOf(key: string, json: ChangeJson): Change {
  return serializable({
    revision: BigInt(json.revision),
    record: json.deleted ? undefined : new KeyValue({ ...json, mod_revision: json.revision }, key),
    time: json.time === undefined ? undefined : new Date(json.time),
    author: json.author,
  });
}
