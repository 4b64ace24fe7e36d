// The calls of the client.

import { randomUUID } from 'node:crypto';

import { checkOptions, refuseNonObjects } from './arguments.js';
import type { BranchJson, Integer, PageJson } from './documents.js';
import { ConditionFailed, NotHeld } from './errors.js';
import { bounds, keyBytes, rangeOf, toKey, type Data, type Keys, type Range } from './keys.js';
import { Lease } from './lease.js';
import { leaderOf, Lock, type Leader } from './lock.js';
import { Mirror } from './mirror.js';
import type {
  CallOptions,
  DeleteOptions,
  Guard,
  ListOptions,
  LockOptions,
  ReadOptions,
  Transaction,
  WatchOptions,
  WriteOptions,
} from './options.js';
import { Queues } from './queue.js';
import { changeOf, KeyValue, serializable, type Change, type Listing } from './records.js';
import { Registration } from './registration.js';
import { duration, settingsOf, type ClientOptions } from './settings.js';
import { Transport, type Query } from './transport.js';
import { Check, jsonText, LIFETIME, Op, resultsOf, type Lifetime, type TxnResult } from './txn.js';
import { undo, type Undone, type UndoOptions, type UndoSubject } from './undo.js';
import { Watch } from './watch.js';

const PAGE_KEYS = 1000;
const DEFAULT_TTL_MS = 10_000;

// The names of the options in options.ts.
const CALL = ['signal'];
const READ = [...CALL, 'revision', 'agoMs', 'stale'];
const LIST = [...READ, 'limit', 'reverse', 'keysOnly'];
const WRITE = [...CALL, 'ifRevision', 'guard'];
const CAMPAIGN = [...CALL, 'ttlMs', 'timeoutMs'];

/** A client of one cluster. It connects on demand. Only open objects, such as mirrors, keep the program running. */
export class Client implements AsyncDisposable {
  readonly #transport: Transport;
  readonly #leases = new Set<Lease>();
  readonly #registrations = new Set<Registration>();
  readonly #queues: Queues;

  constructor(options: ClientOptions = {}) {
    this.#transport = new Transport(settingsOf(options));
    this.#queues = new Queues(this.#transport);
  }

  /** Ends all registrations, leases and locks, and closes the connections. Open watches and mirrors then fail. */
  close(): Promise<void> {
    const holders = [...this.#registrations, ...this.#leases];
    return this.#transport.close(() => Promise.all(holders.map(holder => holder[Symbol.asyncDispose]())));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Returns the record of a key, if it exists. */
  async get(key: Data, options: ReadOptions = {}): Promise<KeyValue | undefined> {
    checkOptions('get', options, READ);
    return (await this.#list({ key }, options)).records[0];
  }

  /** Returns the value of a key as parsed JSON, if the key exists. Nothing checks that the result is a `T`. */
  async getJson<T = unknown>(key: Data, options: ReadOptions = {}): Promise<T | undefined> {
    return (await this.get(key, options))?.json<T>();
  }

  /** Returns the records of a range in the order of their keys. A failure never returns a part. */
  async list(range: Range | { key: Data }, options: ListOptions = {}): Promise<Listing> {
    checkOptions('list', options, LIST);
    return this.#list(range, options);
  }

  /** Like `list`, with one page in memory at a time. All pages have one revision; a failure throws an error. */
  async *scan(range: Range | { key: Data }, options: ListOptions = {}): AsyncGenerator<KeyValue, void> {
    checkOptions('scan', options, LIST);
    for await (const page of this.#pages('/v1/kv', listQuery(range, options), options)) {
      for (const kv of page.kvs ?? []) yield new KeyValue(kv);
    }
  }

  /** Returns the number of keys in a range. */
  async count(range: Range | { key: Data }, options: CallOptions = {}): Promise<number> {
    checkOptions('count', options, CALL);
    const [query, signal] = [{ ...listQuery(range, {}), count_only: true }, options.signal];
    return (await this.#transport.call<PageJson>({ method: 'GET', path: '/v1/kv', query, signal })).count;
  }

  /** Yields the changes of a key that history still has, newest first. */
  async *history(key: Data, options: CallOptions & { limit?: number } = {}): AsyncGenerator<Change, void> {
    checkOptions('history', options, [...CALL, 'limit']);
    for await (const page of this.#pages('/v1/history', { key: keyBytes(key) }, options)) {
      for (const change of page.changes ?? []) yield changeOf(toKey(key), change);
    }
  }

  /** Sets a key, and returns the new revision. */
  async set(key: Data, value: Data, options: WriteOptions & Lifetime = {}): Promise<bigint> {
    checkOptions('set', options, [...WRITE, ...LIFETIME]);
    const { ttlMs, lease, keepLifetime } = options;
    return (await this.#write({ key }, Op.put(key, value, { ttlMs, lease, keepLifetime }), options)).revision;
  }

  /** Sets a key to the JSON of a value, and returns the new revision. */
  async setJson(key: Data, value: unknown, options: WriteOptions & Lifetime = {}): Promise<bigint> {
    return this.set(key, jsonText(value), options);
  }

  /** Deletes a key or a range atomically, and returns the number of deleted keys. */
  async delete(keys: Keys, options: DeleteOptions = {}): Promise<number> {
    checkOptions('delete', options, [...WRITE, 'all']);
    return (await this.#write(keys, Op.delete(keys, { all: options.all }), options)).results[0]!.count;
  }

  /** Adds to the decimal number in a key, and returns the sum. A missing key counts as 0. */
  async increment(key: Data, by: bigint | number = 1, options: WriteOptions = {}): Promise<bigint> {
    checkOptions('increment', options, WRITE);
    return (await this.#write({ key }, Op.increment(key, by), options)).results[0]!.value;
  }

  /** Runs `then` atomically if all checks hold, and else `otherwise`. */
  async transact(transaction: Transaction, options: CallOptions = {}): Promise<TxnResult> {
    checkOptions('a transaction', transaction, ['when', 'then', 'otherwise', 'guard', 'idempotencyKey']);
    checkOptions('transact', options, CALL);
    const { when = [], then = [], otherwise, guard, idempotencyKey = randomUUID() } = transaction;
    if (!/^[!-~]{1,255}$/.test(idempotencyKey)) {
      throw new TypeError('an idempotency key must have 1 to 255 visible ASCII characters');
    }
    // The caller can reuse its arrays before a later attempt.
    const txn = { compare: [...when], then: [...then], else: [...(otherwise ?? [])] };
    refuseNonObjects('when', txn.compare, "Check.value(key, '=', value)");
    refuseNonObjects('then and otherwise', [...txn.then, ...txn.else], 'Op.put(key, value)');
    const writes = [...txn.then, ...txn.else].some(op => !('get' in op.toJSON()));
    const isHeld = guard === undefined ? undefined : checkOf(guard);
    const answer = await this.#transport.call<BranchJson & { revision: Integer }>({
      method: 'POST',
      path: '/v1/txn',
      body: isHeld ? { compare: [isHeld], then: [{ txn }] } : txn,
      idempotencyKey: writes ? idempotencyKey : undefined,
      isKeyNamed: transaction.idempotencyKey !== undefined,
      signal: options.signal,
    });
    const branch = guard ? answer.results[0]?.txn : answer;
    if (!branch) throw new NotHeld(`the lock with the token ${guard?.revision} is no longer held; nothing was changed`);
    if (!branch.succeeded && !otherwise) {
      throw new ConditionFailed('the condition did not hold; nothing was changed', 'revision_mismatch');
    }
    return serializable({ succeeded: branch.succeeded, revision: BigInt(answer.revision), results: resultsOf(branch) });
  }

  /**
   * Takes back the changes of `{ revisions }`, or puts a key or a prefix back to its state at `toRevision` or `agoMs`.
   * With only a key, it takes back the last write that has changed it. It is a dry run without `apply`. Check
   * `unrestored` in the result. An undo that stops halfway throws `OutcomeUnknown`.
   */
  async undo(subject: UndoSubject, options: UndoOptions = {}): Promise<Undone> {
    checkOptions('undo', options, [...CALL, 'toRevision', 'agoMs', 'untilRevision', 'apply', 'force', 'all']);
    return undo(this.#transport, subject, options);
  }

  /**
   * Watches a key or a range. The watch has begun when the promise resolves, and reconnects without a time limit.
   * It throws `Compacted` if history no longer has changes that it has missed.
   */
  async watch(keys: Keys, options: WatchOptions = {}): Promise<Watch> {
    checkOptions('watch', options, [...CALL, 'startRevision', 'snapshot']);
    const { startRevision, snapshot, signal } = options;
    return Watch.open(this.#transport, { ...bounds(keys), start_revision: startRevision, snapshot }, signal);
  }

  /** Reads a range into memory, and keeps it up to date until it or the client is closed, or the signal aborts. */
  async mirror(range: Range | { key: Data }, options: CallOptions = {}): Promise<Mirror> {
    checkOptions('mirror', options, CALL);
    return Mirror.open(this.#transport, rangeOf(range), options.signal);
  }

  /**
   * Sets a key, and keeps it alive until the registration or the client is closed. After a crash, the key expires
   * within `ttlMs`, by default 10 s. It stays through an outage of the cluster, and is put back if it is deleted or
   * expires. The client must be allowed to read and to write it. The signal ends only the first write.
   */
  async register(key: Data, value: Data, options: CallOptions & { ttlMs?: number } = {}): Promise<Registration> {
    checkOptions('register', options, [...CALL, 'ttlMs']);
    const { ttlMs = DEFAULT_TTL_MS, signal } = options;
    const entry = { key, value, ttlMs: duration('ttlMs', ttlMs) };
    return Registration.open(this.#transport, this.#registrations, entry, signal);
  }

  /** Grants a lease and renews it. The default time to live is 10 s. The signal ends only the grant. */
  async lease(options: CallOptions & { ttlMs?: number } = {}): Promise<Lease> {
    checkOptions('lease', options, [...CALL, 'ttlMs']);
    const { ttlMs = DEFAULT_TTL_MS, signal } = options;
    const lease = await Lease.grant(this.#transport, duration('ttlMs', ttlMs), signal);
    this.#leases.add(lease);
    // `close` must wait for a revocation that has begun.
    void lease.ended.then(() => this.#leases.delete(lease));
    return lease;
  }

  /** Waits for a lock in the order of arrival. The wait throws `NotHeld` if the lease of this client is lost. */
  async lock(name: Data, options: LockOptions = {}): Promise<Lock> {
    checkOptions('lock', options, [...CAMPAIGN, 'value']);
    const { value = '', ttlMs, timeoutMs, signal } = options;
    const prefix = queueOf(name);
    if (timeoutMs !== undefined) duration('timeoutMs', timeoutMs, 0);
    const lease = await this.lease({ ttlMs, signal });
    const leave = () => void lease.revoke();
    signal?.addEventListener('abort', leave);
    try {
      const key = prefix + lease.id;
      const lock = new Lock({ key, revision: await this.set(key, value, { lease: lease.id, signal }) }, lease);
      await this.#queues.turn(prefix, lock, timeoutMs);
      return lock;
    } catch (error) {
      await lease.revoke();
      signal?.throwIfAborted();
      throw error;
    } finally {
      signal?.removeEventListener('abort', leave);
    }
  }

  /** Waits until this client leads an election. It is a `lock`, and `release` resigns. */
  async campaign(name: Data, value: Data, options: Omit<LockOptions, 'value'> = {}): Promise<Lock> {
    checkOptions('campaign', options, CAMPAIGN);
    const { ttlMs, timeoutMs, signal } = options;
    return this.lock(name, { value, ttlMs, timeoutMs, signal });
  }

  /** Returns the leader of an election or the holder of a lock, if there is one. */
  async leader(name: Data, options: CallOptions = {}): Promise<Leader | undefined> {
    checkOptions('leader', options, CALL);
    const prefix = queueOf(name);
    return leaderOf(prefix, (await this.#list({ prefix }, { signal: options.signal })).records);
  }

  /** Yields the result of `leader`, at first and whenever it changes. A slow reader skips leaders. */
  async *observe(name: Data, options: CallOptions = {}): AsyncGenerator<Leader | undefined, void> {
    checkOptions('observe', options, CALL);
    const prefix = queueOf(name);
    const queue = await this.mirror({ prefix }, { signal: options.signal });
    try {
      let last: string | undefined;
      for await (const { records } of queue) {
        const leader = leaderOf(prefix, records.values());
        const identity = `${leader?.token.revision} ${leader?.value}`;
        if (identity !== last) yield leader;
        last = identity;
      }
    } finally {
      queue.close();
    }
  }

  async #list(keys: Keys, options: ListOptions): Promise<Listing> {
    const listing: Listing = { records: [], revision: 0n };
    for await (const page of this.#pages('/v1/kv', listQuery(keys, options), options)) {
      listing.records.push(...(page.kvs ?? []).map(kv => new KeyValue(kv)));
      listing.revision = BigInt(page.revision);
    }
    return serializable(listing);
  }

  #write(keys: Keys, op: Op, { ifRevision, guard, signal }: WriteOptions): Promise<TxnResult> {
    const when = ifRevision === undefined ? [] : [Check.modRevision(keys, '=', ifRevision)];
    return this.transact({ when, then: [op], ...(guard !== undefined && { guard }) }, { signal });
  }

  async *#pages(path: string, range: Query, { limit = Infinity, signal }: ListOptions): AsyncGenerator<PageJson> {
    if (!(limit >= 1)) throw new TypeError(`limit must be at least 1, or undefined for no limit, not ${limit}`);
    for (let cursor: string | null | undefined; cursor !== null && limit > 0;) {
      const query: Query = { ...range, limit: Math.min(limit, PAGE_KEYS), cursor };
      const page = await this.#transport.call<PageJson>({ method: 'GET', path, query, signal });
      yield page;
      cursor = page.cursor;
      limit -= (page.kvs ?? page.changes ?? []).length;
    }
  }
}

function listQuery(keys: Keys, { reverse, keysOnly, revision, agoMs, stale }: ListOptions): Query {
  const ago = agoMs === undefined ? undefined : `${Math.round(agoMs)}ms`;
  const { key, ...fields } = rangeOf(keys);
  // A listing has no parameter for one key.
  const range = key ? { from: key, to: Buffer.concat([key, Buffer.of(0)]) } : fields;
  return { ...range, reverse, keys_only: keysOnly, revision, ago, consistency: stale ? 'stale' : undefined };
}

/** Returns the check that the lock of a token is still held. */
function checkOf({ key, revision }: Guard): Check {
  if (key === undefined || !/^\d+$/.test(String(revision))) {
    throw new TypeError('guard must be a token, with a key and a revision: pass lock.token');
  }
  return Check.createRevision({ key }, '=', BigInt(revision));
}

function queueOf(name: Data): string {
  if (name.length === 0) throw new TypeError('the name of the lock or election is empty');
  return `${toKey(name)}/`;
}
