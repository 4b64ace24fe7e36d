// The options of calls.

import type { Data } from './keys.js';
import type { Token } from './records.js';
import type { Check, Op } from './txn.js';

/** A fencing token, or what `JSON.parse` makes of one that was sent to another program. */
export type Guard = Token | { key: string; revision: string };

export interface CallOptions {
  /** Ends the call with the signal's reason, or with `OutcomeUnknown` if a write was already sent. */
  signal?: AbortSignal;
}

export interface ReadOptions extends CallOptions {
  /** Reads the state at this revision. */
  revision?: bigint;
  /** Reads the state of this long ago. */
  agoMs?: number;
  /** Accepts the state of one node, which can be old. */
  stale?: boolean;
}

export interface ListOptions extends ReadOptions {
  limit?: number;
  reverse?: boolean;
  keysOnly?: boolean;
}

export interface WriteOptions extends CallOptions {
  /** The write throws `ConditionFailed` unless this is the key's `modRevision`. 0n requires a missing key. */
  ifRevision?: bigint;
  /** The write throws `NotHeld` unless the lock of this token is still held. */
  guard?: Guard;
}

export interface DeleteOptions extends WriteOptions {
  /** Confirms a range whose prefix or start is empty. */
  all?: boolean;
}

export interface Transaction {
  when?: Check[];
  /** The operations to run if all checks hold. */
  then?: Op[];
  /** The operations to run if a check fails. Without this list, the call then throws `ConditionFailed`. */
  otherwise?: Op[];
  /** The transaction throws `NotHeld` unless the lock of this token is still held. */
  guard?: Guard;
  /** For up to 24 hours, a repeated call with this key returns the first result, even after `OutcomeUnknown`. */
  idempotencyKey?: string;
}

export interface WatchOptions {
  /** Begins with the changes of this revision. */
  startRevision?: bigint;
  /** Begins with a batch that has the current state. */
  snapshot?: boolean;
  /** Ends the watch. Its iterator then throws the signal's reason. */
  signal?: AbortSignal;
}

export interface LockOptions {
  /** What others see in `leader`. */
  value?: Data;
  /** The time after which a crashed holder loses the lock. Default: 10 s. */
  ttlMs?: number;
  /** Ends the wait with `NotAcquired`. It can be 0. Default: no limit. */
  timeoutMs?: number;
  /** Ends the wait. It has no effect on a held lock. */
  signal?: AbortSignal;
}
