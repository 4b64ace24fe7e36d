// What reads and watches return.

import type { ChangeJson, RecordJson } from './documents.js';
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

export function keyOf(json: RecordJson): string {
  return json.key ?? toKey(fromJson(undefined, json.key_base64));
}

export function changeOf(key: string, json: ChangeJson): Change {
  return {
    revision: BigInt(json.revision),
    record: json.deleted ? undefined : new KeyValue({ ...json, mod_revision: json.revision }, key),
    time: json.time === undefined ? undefined : new Date(json.time),
    author: json.author,
  };
}
