// Mirrors: copies of a range in memory that follow a watch.

import { sleep } from './attempts.js';
import { Refused } from './errors.js';
import { toKey, type Data } from './keys.js';
import type { Batch, KeyValue } from './records.js';
import type { Query, Transport } from './transport.js';
import { batches, Ending } from './watch.js';

/** The state of a mirror. It never changes, and has only whole transactions. */
export interface View {
  /** The records by key, in no particular order. */
  records: ReadonlyMap<string, KeyValue>;
  revision: bigint;
}

/** A live copy of a range. While no node can be reached, it keeps its last state. */
export class Mirror implements AsyncIterable<View>, Disposable {
  readonly #ending: Ending;
  #records = new Map<string, KeyValue>();
  #isShared = false;
  #revision = 0n;
  #updates = 0;
  #contact = 0;
  #readers: (() => void)[] = [];

  private constructor(ending: Ending) {
    this.#ending = ending;
    ending.signal.addEventListener('abort', () => this.#notify());
  }

  /** @internal */
  static async open(transport: Transport, query: Query, signal: AbortSignal | undefined): Promise<Mirror> {
    const mirror = new Mirror(new Ending(signal));
    mirror.#follow(transport, { ...query, snapshot: true }).catch((error: unknown) => mirror.#ending.abort(error));
    await mirror.#waitBeyond(0);
    return mirror;
  }

  /** Returns the record of a key, without a request. Throws the error that has stopped the mirror, if any. */
  get(key: Data): KeyValue | undefined {
    this.#check();
    return this.#records.get(toKey(key));
  }

  /** Returns the current state, without a request. Throws the error that has stopped the mirror, if any. */
  view(): View {
    this.#check();
    this.#isShared = true;
    return { records: this.#records, revision: this.#revision };
  }

  /** The time since a node last updated or confirmed the state. A connected node does so each second. */
  get ageMs(): number {
    return performance.now() - this.#contact;
  }

  /** Yields the current view, and then a new one after each change. A slow reader skips states. */
  async *[Symbol.asyncIterator](): AsyncGenerator<View, void> {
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
    if (!this.#ending.isClosed) this.#ending.signal.throwIfAborted();
  }

  async #waitBeyond(updates: number): Promise<void> {
    while (this.#updates === updates && !this.#ending.isClosed) {
      this.#check();
      await new Promise<void>(resolve => this.#readers.push(resolve));
    }
  }

  async #follow(transport: Transport, query: Query): Promise<never> {
    const { signal } = this.#ending;
    for (;;) {
      try {
        const timeoutMs = this.#updates > 0 ? Infinity : transport.timeoutMs;
        for await (const batch of batches(transport, query, timeoutMs, signal)) this.#apply(batch);
      } catch (error) {
        // A new snapshot replaces the changes that the watch cannot get.
        const hasGap = error instanceof Refused && (error.code === 'compacted' || error.code === 'too_large');
        if (!hasGap || this.#updates === 0) throw error;
        await sleep(100, signal);
      }
    }
  }

  #apply({ revision, events, isSnapshot }: Batch): void {
    this.#revision = revision;
    this.#contact = performance.now();
    if (events.length === 0 && !isSnapshot) return;
    if (isSnapshot || this.#isShared) this.#records = new Map(isSnapshot ? [] : this.#records);
    this.#isShared = false;
    for (const { key, record } of events) {
      if (record) this.#records.set(key, record);
      else this.#records.delete(key);
    }
    this.#updates++;
    this.#notify();
  }

  #notify(): void {
    for (const wake of this.#readers.splice(0)) wake();
  }
}
