// Mirrors: copies of a range in memory that follow a watch.

import { setTimeout } from 'node:timers/promises';

import { Bounds } from './bounds.js';
import { Moment, sleep } from './clock.js';
import { Closed, messageOf, Refused } from './errors.js';
import { toKey, type Data, type Fields } from './keys.js';
import { Layers } from './layers.js';
import { serializable, type Batch, type KeyValue } from './records.js';
import type { Query, Transport } from './transport.js';
import { batches, Ending } from './watch.js';

const REFUSED_PAUSE_MS = 1000;

/** The state of a mirror. It never changes, and has only whole transactions. */
export interface View {
  /** The records by key, in no particular order. The first use after a change copies them all. */
  records: ReadonlyMap<string, KeyValue>;
  revision: bigint;
  /** Like `records.get`, but copies nothing. */
  get: (key: Data) => KeyValue | undefined;
}

/** The records between two changes, which all views of that time share. */
class State {
  readonly layers: Layers;
  readonly bounds: Bounds;
  #map: Map<string, KeyValue> | undefined;

  constructor(layers: Layers, bounds: Bounds) {
    this.layers = layers;
    this.bounds = bounds;
  }

  readonly get = (data: Data): KeyValue | undefined => {
    const key = toKey(data);
    return this.bounds.checked(key, this.layers.get(key));
  };

  view(revision: bigint): View {
    const map = () => (this.#map ??= this.bounds.guard(this.layers.toMap()));
    const view = {
      get records() {
        return map();
      },
      revision,
      get: this.get,
    };
    // The method is not enumerable, so a view can still be cloned and compared.
    return serializable(Object.defineProperty(view, 'get', { enumerable: false }));
  }
}

/**
 * A live copy of a range. It lives until it or its client is closed. While no node can be reached, it keeps its last
 * state, and `ageMs` grows. While the cluster refuses it, for example for a missing permission, its reads throw.
 */
export class Mirror implements AsyncIterable<View>, Disposable {
  readonly #ending: Ending;
  #state: State;
  #revision = 0n;
  #updates = 0;
  #contact = new Moment();
  #refusal: Refused | undefined;
  #readers: (() => void)[] = [];

  private constructor(ending: Ending, bounds: Bounds) {
    this.#state = new State(new Layers(), bounds);
    this.#ending = ending;
    ending.signal.addEventListener('abort', () => this.#notify());
  }

  /** @internal */
  static async open(
    transport: Transport,
    query: Fields,
    signal: AbortSignal | undefined,
    timeoutMs = transport.timeoutMs,
  ): Promise<Mirror> {
    const mirror = new Mirror(new Ending(signal, transport.closed), new Bounds(query));
    const following = mirror.#follow(transport, { ...query, snapshot: true }, timeoutMs);
    following.catch((error: unknown) => mirror.#ending.abort(error));
    await mirror.#waitBeyond(0);
    return mirror;
  }

  /**
   * Returns the record of a key, without a request. Throws if the mirror is closed or refused. The key includes the
   * prefix. A key outside of the range throws a `TypeError`.
   */
  get(key: Data): KeyValue | undefined {
    this.#check();
    return this.#state.get(key);
  }

  /** Like `get`, for the value as parsed JSON. Nothing checks that the result is a `T`. */
  getJson<T = unknown>(key: Data): T | undefined {
    return this.get(key)?.json<T>();
  }

  /** Returns the current state, without a request. Throws if the mirror is closed or refused. */
  view(): View {
    this.#check();
    return this.#state.view(this.#revision);
  }

  /**
   * The time since a node last updated or confirmed the state. A connected node does so each second. The age of a
   * closed mirror is `Infinity`.
   */
  get ageMs(): number {
    return this.#ending.signal.aborted ? Infinity : this.#contact.ageMs;
  }

  /** Yields the current view, and then a new one after each change. A slow reader skips states. */
  async *[Symbol.asyncIterator](): AsyncGenerator<View, void> {
    this.#check();
    for (let seen = 0; ;) {
      await this.#waitBeyond(seen);
      if (this.#ending.isClosed) return;
      seen = this.#updates;
      yield this.view();
    }
  }

  /** Ends the updates and all iterators. Leaving a `for await` loop does not. */
  close(): void {
    this.#ending.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #check(): void {
    if (this.#ending.isClosed) throw new Closed('the mirror is closed: keep it open for as long as it is read');
    this.#ending.signal.throwIfAborted();
    if (this.#refusal) throw this.#refusal;
  }

  async #waitBeyond(updates: number): Promise<void> {
    while (this.#updates === updates && !this.#ending.isClosed) {
      this.#check();
      await new Promise<void>(resolve => this.#readers.push(resolve));
    }
  }

  async #follow(transport: Transport, query: Query, firstMs: number): Promise<never> {
    const { signal } = this.#ending;
    for (;;) {
      try {
        const timeoutMs = this.#updates > 0 ? Infinity : firstMs;
        for await (const batch of batches(transport, query, timeoutMs, signal)) {
          if (this.#refusal) transport.log.info('a mirror that was refused is up to date again');
          this.#apply(batch);
        }
      } catch (error) {
        if (!(error instanceof Refused) || this.#updates === 0) throw error;
        // A new snapshot replaces the changes that the watch cannot get.
        if (error.code === 'compacted' || error.code === 'too_large') await sleep(100, signal);
        else await this.#outwait(error, transport);
      }
    }
  }

  /** Passes a refusal on to the readers, and pauses. An administrator may give the permission back. */
  async #outwait(refusal: Refused, { log }: Transport): Promise<void> {
    if (!this.#refusal) log.warn(`a mirror is refused, and keeps trying: ${messageOf(refusal)}`);
    this.#refusal = refusal;
    this.#notify();
    // A program that gives up after the error must be able to end.
    await setTimeout(REFUSED_PAUSE_MS, undefined, { signal: this.#ending.signal, ref: false });
  }

  #apply({ revision, events, isSnapshot }: Batch): void {
    this.#refusal = undefined;
    this.#revision = revision;
    this.#contact = new Moment();
    if (events.length === 0 && !isSnapshot) return;
    const { layers, bounds } = this.#state;
    this.#state = new State((isSnapshot ? new Layers() : layers).with(events), bounds);
    this.#updates++;
    this.#notify();
  }

  #notify(): void {
    for (const wake of this.#readers.splice(0)) wake();
  }
}
