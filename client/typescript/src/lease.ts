// Leases that renew themselves, and know when they may have ended.

import { randomUUID } from 'node:crypto';

import { ATTEMPT_MS, Attempts, sleep } from './attempts.js';
import { messageOf, NotHeld, OutcomeUnknown, Refused, Unavailable } from './errors.js';
import type { Request, Transport } from './transport.js';

/** The holder relies on this part of the time to live. The rest covers late timers and the drift of clocks. */
const TRUSTED_PART = 0.9;

/** A lease that is renewed in the background until it is revoked. Its loss is final. */
export class Lease implements AsyncDisposable {
  /** The id, for the option `lease` of writes. */
  readonly id: string;
  readonly #transport: Transport;
  readonly #ttlMs: number;
  readonly #loss = new AbortController();
  #until = 0;
  #expiry: NodeJS.Timeout | undefined;
  /** @internal */
  revocation: Promise<unknown> | undefined;

  // `begun` is a time before the cluster started to count the time to live.
  private constructor(transport: Transport, id: string, ttlMs: number, begun: number) {
    this.id = id;
    this.#transport = transport;
    this.#ttlMs = ttlMs;
    this.#keepAlive(begun).catch((error: unknown) => this.lose(messageOf(error)));
  }

  /** @internal */
  static async grant(transport: Transport, ttlMs: number, signal: AbortSignal | undefined): Promise<Lease> {
    const deadline = performance.now() + transport.timeoutMs;
    const request: Request = { method: 'POST', path: '/v1/leases', body: { ttl_seconds: ttlMs / 1000 }, signal };
    for (let begun = performance.now(); begun < deadline; begun = performance.now()) {
      try {
        const attempts = attemptsFor(transport, ttlMs, deadline - begun);
        const { id } = await transport.repeat<{ id: string }>(attempts, { ...request, idempotencyKey: randomUUID() });
        // Any attempt can have granted the lease. After a slow grant, only a renewal tells how long it lasts.
        if (performance.now() - begun > ttlMs / 3)
          begun = await renew(transport, id, ttlMs, transport.timeoutMs, signal);
        return new Lease(transport, id, ttlMs, begun);
      } catch (error) {
        signal?.throwIfAborted();
        // A lease whose id is unknown has no keys, and expires.
        if (error instanceof OutcomeUnknown)
          throw new Unavailable(`no lease was granted: ${messageOf(error.cause)}`, error.code);
        if (!(error instanceof Refused) || error.code !== 'lease_not_found') throw error;
      }
    }
    throw new NotHeld(`each lease has expired before its first renewal: use a longer time to live than ${ttlMs} ms`);
  }

  /** Whether the lease is known to exist. This turns false before the cluster lets the lease expire. */
  get held(): boolean {
    if (performance.now() >= this.#until) this.#expire();
    return !this.signal.aborted;
  }

  /** Aborts with `NotHeld` when the lease is lost or revoked. */
  get signal(): AbortSignal {
    return this.#loss.signal;
  }

  /** Ends the lease, which deletes its keys. If no node can be reached, the lease expires instead. */
  async revoke(): Promise<void> {
    const attempts = attemptsFor(this.#transport, this.#ttlMs, Math.min(this.#ttlMs, this.#transport.timeoutMs));
    const request: Request = { method: 'DELETE', path: `/v1/leases/${this.id}` };
    this.revocation ??= this.#transport.repeat(attempts, request).catch(() => undefined);
    this.lose('it was released');
    await this.revocation;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.revoke();
  }

  /** @internal */
  lose(cause: string): void {
    clearTimeout(this.#expiry);
    this.#loss.abort(new NotHeld(`the lease is no longer held: ${cause}`));
  }

  #expire(): void {
    this.lose('no renewal has succeeded in time');
  }

  async #keepAlive(begun: number): Promise<void> {
    do {
      this.#until = begun + this.#ttlMs * TRUSTED_PART;
      clearTimeout(this.#expiry);
      this.#expiry = setTimeout(() => this.#expire(), Math.max(0, this.#until - performance.now()));
      await sleep(begun + this.#ttlMs / 3 - performance.now(), this.signal);
      if (this.held) begun = await renew(this.#transport, this.id, this.#ttlMs, Infinity, this.signal);
    } while (this.held);
  }
}

/** Gives a silent node up early enough to reach two others. */
function attemptsFor(transport: Transport, ttlMs: number, timeoutMs: number): Attempts {
  return new Attempts(transport.nodes, timeoutMs, Math.min(ATTEMPT_MS, ttlMs / 5));
}

/** Returns the time at which the successful request was sent. */
async function renew(transport: Transport, id: string, ttlMs: number, timeoutMs: number, signal?: AbortSignal) {
  const attempts = attemptsFor(transport, ttlMs, timeoutMs);
  await transport.repeat(attempts, { method: 'POST', path: `/v1/leases/${id}/renew`, signal });
  return attempts.begun;
}
