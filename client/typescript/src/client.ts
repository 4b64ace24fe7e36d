// The calls of the client.

import { randomUUID } from 'node:crypto';

import type { BranchJson, Integer, PageJson } from './documents.js';
import { ConditionFailed, NotHeld } from './errors.js';
import { below, bounds, keyBytes, toKey, type Data, type Keys } from './keys.js';
import { Lease } from './lease.js';
import { leaderOf, Lock, turn, type Leader } from './lock.js';
import { Mirror } from './mirror.js';
import type {
  CallOptions,
  ListOptions,
  LockOptions,
  ReadOptions,
  Transaction,
  WatchOptions,
  WriteOptions,
} from './options.js';
import { changeOf, KeyValue, type Change, type Listing } from './records.js';
import { duration, endpointsOf, loginOf, tlsOf, type ClientOptions } from './settings.js';
import { Transport, type Query } from './transport.js';
import { Check, Op, resultsOf, type Lifetime, type TxnResult } from './txn.js';
import { Watch } from './watch.js';

const PAGE_KEYS = 1000;

/** A client of one cluster. It connects on demand. Only leases, watches and mirrors keep the program running. */
export class Client implements AsyncDisposable {
  readonly #transport: Transport;
  readonly #leases = new Set<Lease>();

  constructor(options: ClientOptions = {}) {
    if (typeof options !== 'object' || Array.isArray(options)) {
      throw new TypeError("the options must be an object, such as { endpoints: 'http://localhost:8080' }");
    }
    const nodes = endpointsOf(options);
    const timeoutMs = duration('timeoutMs', options.timeoutMs ?? 10_000);
    this.#transport = new Transport(nodes, timeoutMs, tlsOf(nodes, options), loginOf(nodes, options));
  }

  /** Revokes the leases that are still held, and closes the connections. Open watches and mirrors then fail. */
  close(): Promise<void> {
    return this.#transport.close(() => Promise.all([...this.#leases].map(lease => lease.revoke())));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Returns the record of a key, if it exists. */
  async get(key: Data, options: ReadOptions = {}): Promise<KeyValue | undefined> {
    const from = keyBytes(key);
    return (await this.list({ from, to: Buffer.concat([from, Buffer.of(0)]) }, options)).records[0];
  }

  /** Returns the records of a prefix or range in the order of their keys. A failure never returns a part. */
  async list(prefix: Keys, options: ListOptions = {}): Promise<Listing> {
    const listing: Listing = { records: [], revision: 0n };
    for await (const page of this.#pages('/v1/kv', listQuery(prefix, options), options)) {
      listing.records.push(...(page.kvs ?? []).map(kv => new KeyValue(kv)));
      listing.revision = BigInt(page.revision);
    }
    return listing;
  }

  /** Like `list`, with one page in memory at a time. All pages have one revision; a failure throws an error. */
  async *scan(prefix: Keys, options: ListOptions = {}): AsyncGenerator<KeyValue, void> {
    for await (const page of this.#pages('/v1/kv', listQuery(prefix, options), options)) {
      for (const kv of page.kvs ?? []) yield new KeyValue(kv);
    }
  }

  /** Returns the number of keys in a prefix or range. */
  async count(prefix: Keys, { signal }: CallOptions = {}): Promise<number> {
    const query = { ...below(prefix), count_only: true };
    return (await this.#transport.call<PageJson>({ method: 'GET', path: '/v1/kv', query, signal })).count;
  }

  /** Yields the changes of a key that history still has, newest first. */
  async *history(key: Data, options: CallOptions & { limit?: number } = {}): AsyncGenerator<Change, void> {
    for await (const page of this.#pages('/v1/history', { key: keyBytes(key) }, options)) {
      for (const change of page.changes ?? []) yield changeOf(toKey(key), change);
    }
  }

  /** Sets a key, and returns the new revision. */
  async set(key: Data, value: Data, options: WriteOptions & Lifetime = {}): Promise<bigint> {
    return (await this.#write(key, Op.put(key, value, options), options)).revision;
  }

  /** Deletes a key or a range atomically, and returns the number of deleted keys. */
  async delete(keys: Keys, options: WriteOptions = {}): Promise<number> {
    return (await this.#write(keys, Op.delete(keys), options)).results[0]!.count;
  }

  /** Adds to the decimal number in a key, and returns the sum. A missing key counts as 0. */
  async increment(key: Data, by: bigint | number = 1, options: WriteOptions = {}): Promise<bigint> {
    return (await this.#write(key, Op.increment(key, by), options)).results[0]!.value;
  }

  /** Runs `then` atomically if all checks hold, and else `otherwise`. */
  async transact(transaction: Transaction, { signal }: CallOptions = {}): Promise<TxnResult> {
    const { when = [], then = [], otherwise, guard, idempotencyKey = randomUUID(), ...unknown } = transaction;
    // A misspelt condition would otherwise make the write unconditional.
    for (const name in unknown)
      throw new TypeError(`a transaction has no field '${name}': use when, then and otherwise`);
    if (!/^[!-~]{1,255}$/.test(idempotencyKey)) {
      throw new TypeError('an idempotency key must have 1 to 255 visible ASCII characters');
    }
    // The caller can reuse its arrays before a later attempt.
    const txn = { compare: [...when], then: [...then], else: [...(otherwise ?? [])] };
    const writes = [...txn.then, ...txn.else].some(op => !('get' in op.toJSON()));
    const answer = await this.#transport.call<BranchJson & { revision: Integer }>({
      method: 'POST',
      path: '/v1/txn',
      body: guard ? { compare: [Check.createRevision(guard.key, '=', guard.revision)], then: [{ txn }] } : txn,
      idempotencyKey: writes ? idempotencyKey : undefined,
      isKeyNamed: transaction.idempotencyKey !== undefined,
      signal,
    });
    const branch = guard ? answer.results[0]?.txn : answer;
    if (!branch) throw new NotHeld(`the lock with the token ${guard?.revision} is no longer held; nothing was changed`);
    if (!branch.succeeded && !otherwise) {
      throw new ConditionFailed('the condition did not hold; nothing was changed', 'revision_mismatch');
    }
    return { succeeded: branch.succeeded, revision: BigInt(answer.revision), results: resultsOf(branch) };
  }

  /**
   * Watches a key or a range. The watch has begun when the promise resolves, and reconnects without a time limit.
   * It throws `Compacted` if history no longer has changes that it has missed.
   */
  async watch(keys: Keys, { startRevision, snapshot, signal }: WatchOptions = {}): Promise<Watch> {
    return Watch.open(this.#transport, { ...bounds(keys), start_revision: startRevision, snapshot }, signal);
  }

  /** Reads a prefix or range into memory, and keeps the copy up to date until it is closed or the signal aborts. */
  async mirror(prefix: Keys, { signal }: CallOptions = {}): Promise<Mirror> {
    return Mirror.open(this.#transport, below(prefix), signal);
  }

  /** Grants a lease and renews it. The default time to live is 10 s. The signal ends only the grant. */
  async lease({ ttlMs = 10_000, signal }: CallOptions & { ttlMs?: number } = {}): Promise<Lease> {
    const lease = await Lease.grant(this.#transport, duration('ttlMs', ttlMs), signal);
    this.#leases.add(lease);
    // `close` must wait for a revocation that has begun.
    const forget = () => this.#leases.delete(lease);
    lease.signal.addEventListener('abort', () => void Promise.resolve(lease.revocation).then(forget));
    return lease;
  }

  /** Waits for a lock in the order of arrival. The wait throws `NotHeld` if the lease of this client is lost. */
  async lock(name: Data, { value = '', ttlMs, timeoutMs, signal }: LockOptions = {}): Promise<Lock> {
    const prefix = queueOf(name);
    if (timeoutMs !== undefined) duration('timeoutMs', timeoutMs, 0);
    const lease = await this.lease({ ttlMs, signal });
    const leave = () => void lease.revoke();
    signal?.addEventListener('abort', leave);
    try {
      const key = prefix + lease.id;
      const lock = new Lock({ key, revision: await this.set(key, value, { lease: lease.id, signal }) }, lease);
      await turn(prefix, lock, await this.mirror(prefix, { signal: lease.signal }), timeoutMs);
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
  campaign(name: Data, value: Data, options: Omit<LockOptions, 'value'> = {}): Promise<Lock> {
    return this.lock(name, { ...options, value });
  }

  /** Returns the leader of an election or the holder of a lock, if there is one. */
  async leader(name: Data, { signal }: CallOptions = {}): Promise<Leader | undefined> {
    const prefix = queueOf(name);
    return leaderOf(prefix, (await this.list(prefix, { signal })).records);
  }

  /** Yields the result of `leader`, at first and whenever it changes. A slow reader skips leaders. */
  async *observe(name: Data, options: CallOptions = {}): AsyncGenerator<Leader | undefined, void> {
    const prefix = queueOf(name);
    const queue = await this.mirror(prefix, options);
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

  #write(keys: Keys, op: Op, { ifRevision, guard, signal }: WriteOptions): Promise<TxnResult> {
    const when = ifRevision === undefined ? [] : [Check.modRevision(keys, '=', ifRevision)];
    return this.transact({ when, then: [op], guard }, { signal });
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

function listQuery(prefix: Keys, { reverse, keysOnly, revision, agoMs, stale }: ListOptions): Query {
  const ago = agoMs === undefined ? undefined : `${Math.round(agoMs)}ms`;
  return { ...below(prefix), reverse, keys_only: keysOnly, revision, ago, consistency: stale ? 'stale' : undefined };
}

function queueOf(name: Data): string {
  if (name.length === 0) throw new TypeError('the name of the lock or election is empty');
  return `${toKey(name)}/`;
}
