/// <reference lib="esnext.disposable" preserve="true" />

export { Client } from './client.js';
export type { ClientOptions } from './settings.js';
export type { CallOptions, DeleteOptions, ListOptions, ReadOptions, WriteOptions } from './options.js';
export type { Logger } from './log.js';
export type { Guard, LockOptions, Transaction, WatchOptions } from './options.js';
export type { Data, Keys, Range } from './keys.js';
export type { Batch, Change, KeyValue, Listing, Token, WatchEvent } from './records.js';
export { Check, Op, type Lifetime, type OpResult, type Relation, type TxnResult } from './txn.js';
export type { UndoAction, Undone, UndoOptions, UndoSubject } from './undo.js';
export type { Watch } from './watch.js';
export type { Mirror, View } from './mirror.js';
export type { Registration } from './registration.js';
export type { Lease } from './lease.js';
export type { Leader, Lock } from './lock.js';
export { RaftkvError, Unavailable, OutcomeUnknown, Refused, AccessDenied, Compacted } from './errors.js';
export { ConditionFailed, NotHeld, NotAcquired, Closed } from './errors.js';
