// Locks and elections: queues of the keys `NAME/LEASE`, in the order of their creation.

import type { Lease } from './lease.js';
import { serializable, type KeyValue, type Token } from './records.js';

/** The holder of a lock, or the leader of an election. */
export interface Leader {
  token: Token;
  /** The value with which it has joined the queue, as UTF-8. */
  value: string;
}

/** A held lock, or the leadership of an election. */
export class Lock implements AsyncDisposable {
  /** The fencing token, for the option `guard` of writes. */
  readonly token: Token;
  /** The lease of the lock. Further keys can be attached to it. */
  readonly lease: Lease;

  /** @internal */
  constructor(token: Token, lease: Lease) {
    this.token = serializable(token);
    this.lease = lease;
  }

  /** Whether the lock is known to be held. This turns false before the lease expires in the cluster. */
  get held(): boolean {
    return this.lease.held;
  }

  /** Aborts with `NotHeld` when the lock is lost or released. */
  get signal(): AbortSignal {
    return this.lease.signal;
  }

  /** Releases the lock. If no node can be reached, the lock expires instead. */
  release(): Promise<void> {
    return this.lease.revoke();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}

export function leaderOf(prefix: string, records: Iterable<KeyValue>): Leader | undefined {
  let first: KeyValue | undefined;
  for (const record of records) {
    if (!isInQueue(record.key.slice(prefix.length), record.lease)) continue;
    if (!first || record.createRevision < first.createRevision) first = record;
  }
  return first && { token: serializable({ key: first.key, revision: first.createRevision }), value: first.text };
}

/** Other keys can share the prefix. Clients of etcd write their lease as a hexadecimal or decimal number. */
export function isInQueue(name: string, lease: string | undefined): boolean {
  if (/^[0-9a-f]{16}$/.test(name)) return true;
  if (lease === undefined) return false;
  const number = BigInt.asIntN(64, BigInt(`0x${lease}`));
  return [number.toString(16), number.toString()].includes(name.replace(/^0+/, ''));
}
