// The wait for a lock. A waiter follows only the key before its own, so that a release wakes one of them.

import { once } from 'node:events';

import { Attempts } from './attempts.js';
import { sleep } from './clock.js';
import type { BranchJson, PageJson, RecordJson } from './documents.js';
import { messageOf, NotAcquired } from './errors.js';
import { bounds, toJson } from './keys.js';
import { isInQueue, type Lock } from './lock.js';
import { Mirror } from './mirror.js';
import { keyOf, type Token } from './records.js';
import type { Request, Transport } from './transport.js';
import { Ending } from './watch.js';

const DELETED = 'the key of its lock was deleted';
/** This many of the keys before a waiter are read in one request. */
const KEYS_AT_ONCE = 16;
/** A watch costs a connection, which a lock that is held only for a moment can do without. */
const UNWATCHED_MS = 100;

type Ask = <T>(request: Request) => Promise<T>;

/** What one client knows of the queue of one lock. */
interface Queue {
  prefix: string;
  /** Its own holders and waiters, in the order of their keys' creation. */
  places: Lock[];
  /** The whole queue at the last listing, in the same order, without the keys that are known to be gone. */
  listed: Token[];
}

/**
 * The places that one client has in the queues of locks. If a thousand of its tasks want the same lock, each waits in
 * memory for the task before it. Only the first reads the queue and holds a connection for a watch.
 */
export class Queues {
  readonly #transport: Transport;
  readonly #queues = new Map<string, Queue>();

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Waits until the key of `lock` is the first in its queue. From then on, the key's deletion ends the lease. */
  async turn(prefix: string, lock: Lock, timeoutMs: number | undefined): Promise<void> {
    const { token, lease } = lock;
    await this.#wait(prefix, lock, timeoutMs);
    // After a pause of this program, the answer can be older than the end of the lease.
    if (!lease.held) lease.signal.throwIfAborted();
    const deletion = sleep(UNWATCHED_MS, lease.signal).then(() => this.#deletion(token, lease.signal));
    deletion.then(
      () => lease.lose(DELETED),
      (error: unknown) => lease.lose(messageOf(error)),
    );
  }

  async #wait(prefix: string, lock: Lock, timeoutMs: number | undefined): Promise<void> {
    const wait = new Ending(lock.signal);
    const isOver = once(wait.signal, 'abort');
    const queue = this.#enter(prefix, lock);
    const late = `another client has held '${prefix.slice(0, -1)}' for the whole time-out of ${timeoutMs} ms`;
    let timer: NodeJS.Timeout | undefined;
    try {
      // A client that knows that it has to wait outlasts any outage, as long as its lease does.
      for (let requestMs = this.#transport.timeoutMs; ; requestMs = Infinity) {
        const ask: Ask = request =>
          this.#transport.repeat(new Attempts(this.#transport, requestMs), { ...request, signal: wait.signal });
        const own = queue.places[queue.places.indexOf(lock) - 1];
        const before = own?.token ?? (await keyBefore(queue, lock, ask));
        if (!before) return;
        if (timeoutMs !== undefined) timer ??= setTimeout(() => wait.abort(new NotAcquired(late)), timeoutMs);
        await (own ? Promise.race([own.lease.ended, isOver]) : this.#deletion(before, wait.signal));
        wait.signal.throwIfAborted();
      }
    } finally {
      clearTimeout(timer);
      wait.close();
    }
  }

  /** Keeps the lock among the places of its prefix until its lease has ended. */
  #enter(prefix: string, lock: Lock): Queue {
    const queue = this.#queues.get(prefix) ?? { prefix, places: [], listed: [] };
    this.#queues.set(prefix, queue);
    const { places } = queue;
    places.splice(places.findLastIndex(other => other.token.revision < lock.token.revision) + 1, 0, lock);
    void lock.lease.ended.then(() => {
      places.splice(places.indexOf(lock), 1);
      if (places.length === 0) this.#queues.delete(prefix);
    });
    return queue;
  }

  /** Waits until the key of a token is gone, or throws the reason of the signal. */
  async #deletion({ key, revision }: Token, signal: AbortSignal): Promise<void> {
    const mirror = await Mirror.open(this.#transport, bounds({ key }), signal, Infinity);
    try {
      for await (const view of mirror) {
        // An older view is from a node that lags.
        if (view.revision >= revision && view.get(key)?.createRevision !== revision) return;
      }
    } finally {
      mirror.close();
    }
  }
}

/** Returns the key before that of the lock, if there is one. Throws `NotHeld` if the lock's own key is gone. */
async function keyBefore(queue: Queue, { token, lease }: Lock, ask: Ask): Promise<Token | undefined> {
  // Nobody joins a queue in the middle. So an old listing that has this key also has all that can still be before it.
  let isCurrent = !queue.listed.some(other => isSame(other, token));
  if (isCurrent) queue.listed = await list(queue.prefix, ask);
  for (let listed = queue.listed; ; ) {
    const place = listed.findIndex(other => isSame(other, token));
    if (place < 0) lease.lose(DELETED);
    lease.signal.throwIfAborted();
    if (isCurrent) return listed[place - 1];
    const nearest = listed.slice(Math.max(0, place - KEYS_AT_ONCE), place + 1);
    const gone = await goneOf(nearest, ask);
    queue.listed = listed = listed.filter(other => !gone.has(other));
    isCurrent = place <= KEYS_AT_ONCE || gone.size < KEYS_AT_ONCE;
  }
}

async function list(prefix: string, ask: Ask): Promise<Token[]> {
  const query = { ...bounds({ prefix }), keys_only: true };
  const { kvs = [] } = await ask<PageJson>({ method: 'GET', path: '/v1/kv', query });
  const entries = kvs.filter(kv => isInQueue(keyOf(kv).slice(prefix.length), kv.lease));
  return entries.map(tokenOf).sort((a, b) => Number(a.revision - b.revision));
}

/** Returns those of the tokens whose keys no longer exist. */
async function goneOf(tokens: Token[], ask: Ask): Promise<Set<Token>> {
  const then = tokens.map(({ key }) => ({ get: { ...toJson(bounds({ key })), keys_only: true } }));
  const { results } = await ask<BranchJson>({ method: 'POST', path: '/v1/txn', body: { then } });
  return new Set(tokens.filter((token, at) => !results[at]?.get?.kvs.some(kv => isSame(tokenOf(kv), token))));
}

function tokenOf(kv: RecordJson): Token {
  return { key: keyOf(kv), revision: BigInt(kv.create_revision) };
}

function isSame(a: Token, b: Token): boolean {
  return a.revision === b.revision && a.key === b.key;
}
