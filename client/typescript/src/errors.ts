// The errors of calls. An invalid argument that the library notices throws a `TypeError` instead.

import { types } from 'node:util';

/** The base of all errors of a call. */
export class RaftkvError extends Error {
  /** The error code of the HTTP API, if a node has sent one. */
  readonly code: string | undefined;
  /** Whether the write may have been applied. Only `OutcomeUnknown` has `true`. */
  readonly maybeApplied: boolean = false;

  /** @internal */
  constructor(message: string, code?: string, options?: ErrorOptions) {
    super(message, options);
    this.name = new.target.name;
    this.code = code;
  }
}

/** No node has served the call within its time-out. The message has the cause for each node. */
export class Unavailable extends RaftkvError {}

/** A write was sent, and no answer has told its outcome before the time-out or an abort. It may still be applied. */
export class OutcomeUnknown extends RaftkvError {
  override readonly maybeApplied = true;
}

/** The cluster has refused the call, and a retry would not help. */
export class Refused extends RaftkvError {}

/** The login is missing or wrong, or it lacks a permission. */
export class AccessDenied extends Refused {}

/** History no longer has the revision, or the cluster was restored since. */
export class Compacted extends Refused {}

/** The condition of a write did not hold, so nothing was changed. */
export class ConditionFailed extends RaftkvError {}

/** A lease, a lock or the place in its queue is lost. Nothing was changed. */
export class NotHeld extends RaftkvError {}

/** Another client has held the lock until the time-out. This client has left the queue. */
export class NotAcquired extends RaftkvError {}

/** The client or the mirror was closed before this use. */
export class Closed extends RaftkvError {}

export function refusal(message: string, code: string): Refused {
  if (code === 'unauthenticated' || code === 'permission_denied') return new AccessDenied(message, code);
  return code === 'compacted' ? new Compacted(message, code) : new Refused(message, code);
}

export function messageOf(error: unknown): string {
  // Under Jest, the errors of Node.js itself are no instances of the global `Error`.
  if (!(error instanceof Error) && !types.isNativeError(error)) return String(error);
  // A host with several addresses fails with one error for each.
  if (error.name === 'AggregateError') return (error as AggregateError).errors.map(messageOf).join(', ');
  return error.message.trim();
}
