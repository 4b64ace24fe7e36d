// A limit for parallel requests, so that a burst does not use up the connections of a node.

import { Unavailable } from './errors.js';

const PARALLEL_REQUESTS = 64;

export class Limiter {
  /** Each function starts a waiting request. */
  readonly #waiting = new Set<() => void>();
  #running = 0;

  /** Runs the request when it is its turn. Throws `Unavailable` if that takes longer than `waitMs`. */
  async run<T>(waitMs: number, signal: AbortSignal | undefined, request: () => Promise<T>): Promise<T> {
    if (this.#running < PARALLEL_REQUESTS) this.#running++;
    else await this.#turn(waitMs, signal);
    try {
      return await request();
    } finally {
      const [next] = this.#waiting;
      if (next) next();
      else this.#running--;
    }
  }

  /** Waits until a request that ends hands over its place. */
  #turn(waitMs: number, signal: AbortSignal | undefined): Promise<void> {
    signal?.throwIfAborted();
    return new Promise((resolve, reject) => {
      const end = (error?: Error): void => {
        this.#waiting.delete(end);
        clearTimeout(timer);
        signal?.removeEventListener('abort', abort);
        if (error === undefined) resolve();
        else reject(error);
      };
      const abort = (): void => end(signal?.reason as Error);
      const late = `the call has waited for ${PARALLEL_REQUESTS} earlier calls until its time-out`;
      const timer = waitMs < Infinity ? setTimeout(() => end(new Unavailable(late)), Math.max(0, waitMs)) : undefined;
      signal?.addEventListener('abort', abort);
      this.#waiting.add(end);
    });
  }
}
