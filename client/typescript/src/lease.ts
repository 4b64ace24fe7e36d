// Leases that renew themselves, and know when they may have ended.

import { randomUUID } from 'node:crypto';
import { once, setMaxListeners } from 'node:events';

import { ATTEMPT_MS, Attempts } from './attempts.js';
import { Moment } from './clock.js';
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
  /** A time before the cluster last started to count the time to live. */
  #renewed: Moment;
  #revocation: Promise<unknown> | undefined;
  /**
   * Resolves when the lease is lost, or its revocation is over.
   * @internal
   */
  readonly ended: Promise<unknown>;

  private constructor(transport: Transport, id: string, ttlMs: number, renewed: Moment) {
    this.id = id;
    this.#transport = transport;
    this.#ttlMs = ttlMs;
    this.#renewed = renewed;
    // Any number of calls can run under the signal of a lock.
    setMaxListeners(0, this.signal);
    this.ended = once(this.signal, 'abort').then(() => this.#revocation);
    Promise.all([this.#keepAlive(), this.#awaitExpiry()]).catch((error: unknown) => this.lose(messageOf(error)));
  }

  /** @internal */
  static async grant(transport: Transport, ttlMs: number, signal: AbortSignal | undefined): Promise<Lease> {
    const { id, renewed } = await requestLease(transport, ttlMs, signal);
    return new Lease(transport, id, ttlMs, renewed);
  }

  /** Whether the lease is known to exist. This turns false before the cluster lets the lease expire. */
  get held(): boolean {
    if (this.#renewed.ageMs >= this.#ttlMs * TRUSTED_PART) this.lose('no renewal has succeeded in time');
    return !this.signal.aborted;
  }

  /** Aborts with `NotHeld` when the lease is lost or revoked. */
  get signal(): AbortSignal {
    return this.#loss.signal;
  }

  /** Ends the lease, which deletes its keys. If no node can be reached, the lease expires instead. */
  async revoke(): Promise<void> {
    this.#revocation ??= revoke(this.#transport, this.id, this.#ttlMs);
    this.#loss.abort(new NotHeld('the lease is no longer held: it was released'));
    await this.#revocation;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.revoke();
  }

  /** @internal */
  lose(cause: string): void {
    if (this.signal.aborted) return;
    this.#loss.abort(new NotHeld(`the lease is no longer held: ${cause}`));
    this.#transport.log.warn(`the lease ${this.id} is lost: ${cause}`);
  }

  async #keepAlive(): Promise<void> {
    while (this.held) {
      await this.#renewed.reach(this.#ttlMs / 3, this.signal);
      if (!this.held) return;
      const renewed = await renew(this.#transport, this.id, this.#ttlMs, Infinity, this.signal);
      if (this.held) this.#renewed = renewed;
    }
  }

  /** Aborts the signal in time, even if nobody reads `held`. */
  async #awaitExpiry(): Promise<void> {
    while (this.held) await this.#renewed.reach(this.#ttlMs * TRUSTED_PART, this.signal);
  }
}

/** Gives a silent node up early enough to reach two others, also behind a single URL. */
function attemptsFor(transport: Transport, ttlMs: number, timeoutMs: number): Attempts {
  return new Attempts(transport, timeoutMs, Math.min(ATTEMPT_MS, ttlMs / 5), 3);
}

/**
 * Grants a lease. `renewed` is a time before the cluster started to count its time to live.
 * @internal
 */
export async function requestLease(transport: Transport, ttlMs: number, signal: AbortSignal | undefined) {
  const deadline = performance.now() + transport.timeoutMs;
  const request: Request = { method: 'POST', path: '/v1/leases', body: { ttl_seconds: ttlMs / 1000 }, signal };
  for (let leftMs = transport.timeoutMs; leftMs > 0; leftMs = deadline - performance.now()) {
    try {
      const attempts = attemptsFor(transport, ttlMs, leftMs);
      const { id } = await transport.call<{ id: string }>({ ...request, idempotencyKey: randomUUID() }, attempts);
      // Any attempt can have granted the lease. After a slow grant, only a renewal tells how long it lasts.
      let renewed = attempts.first!;
      if (renewed.ageMs > ttlMs / 3) renewed = await renew(transport, id, ttlMs, transport.timeoutMs, signal);
      return { id, renewed };
    } catch (error) {
      signal?.throwIfAborted();
      // A lease whose id is unknown has no keys, and expires.
      if (error instanceof OutcomeUnknown)
        throw new Unavailable(`no lease was granted: ${messageOf(error.cause)}`, error.code);
      if (!isLeaseGone(error)) throw error;
    }
  }
  throw new NotHeld(`each lease has expired before its first renewal: use a longer time to live than ${ttlMs} ms`);
}

/** @internal */
export function isLeaseGone(error: unknown): boolean {
  return error instanceof Refused && error.code === 'lease_not_found';
}

/**
 * Ignores errors, because without renewals the lease ends in any case.
 * @internal
 */
export async function revoke(transport: Transport, id: string, ttlMs: number): Promise<void> {
  const attempts = attemptsFor(transport, ttlMs, Math.min(ttlMs, transport.timeoutMs));
  await transport.upkeep({ method: 'DELETE', path: `/v1/leases/${id}` }, attempts).catch(() => undefined);
}

/**
 * Returns the time at which the successful request was sent.
 * @internal
 */
export async function renew(transport: Transport, id: string, ttlMs: number, timeoutMs: number, signal?: AbortSignal) {
  const attempts = attemptsFor(transport, ttlMs, timeoutMs).forRenewal(ttlMs);
  await transport.upkeep({ method: 'POST', path: `/v1/leases/${id}/renew`, signal }, attempts);
  return attempts.latest;
}
