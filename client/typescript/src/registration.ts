// Registrations: keys that exist for as long as their program runs.
//
// A lease does not age while its cluster is down. So a registration, unlike a lock, never gives its lease up because
// renewals fail: after the outage the key is still there, and the next renewal keeps it. Only a key that is really
// gone is written again.

import { randomUUID } from 'node:crypto';

import { Moment, sleep } from './clock.js';
import { messageOf } from './errors.js';
import { keyBytes, toBytes, toKey, type Data } from './keys.js';
import { isLeaseGone, renew, requestLease, revoke } from './lease.js';
import type { Transport } from './transport.js';
import { Check, Op } from './txn.js';
import { batches, Ending } from './watch.js';

const RETRY_MS = 1000;

/** A renewal can also fail at once, for example for a wrong password. */
const RENEWAL_PAUSE_MS = 100;

interface Entry {
  key: Buffer;
  value: Buffer;
  ttlMs: number;
}

/**
 * A key that is kept alive in the background. If another client overwrites the key, that value stays for as long as
 * it exists.
 */
export class Registration implements AsyncDisposable {
  readonly #transport: Transport;
  readonly #entry: Entry;
  readonly #ending: Ending;
  /** The open registrations of the client, which closes them at its end. */
  readonly #open: Set<Registration>;
  #lease: string;
  #revocation: Promise<unknown> | undefined;

  private constructor(transport: Transport, open: Set<Registration>, entry: Entry, lease: string) {
    this.#transport = transport;
    this.#entry = entry;
    this.#lease = lease;
    this.#ending = new Ending(transport.closed);
    this.#open = open.add(this);
  }

  /** @internal */
  static async open(
    transport: Transport,
    open: Set<Registration>,
    { key, value, ttlMs }: { key: Data; value: Data; ttlMs: number },
    signal: AbortSignal | undefined,
  ): Promise<Registration> {
    // The caller can reuse its buffers.
    const entry = { key: Buffer.from(keyBytes(key)), value: Buffer.from(toBytes(value)), ttlMs };
    const { id, renewed } = await requestLease(transport, ttlMs, signal);
    const registration = new Registration(transport, open, entry, id);
    // Both loops throw only when the registration ends.
    registration.#keepAlive(renewed).catch(() => undefined);
    try {
      // The condition makes no difference here, but a client that may not read the key fails now.
      await registration.#putIfAbsent([registration.#put()], signal);
    } catch (error) {
      await registration.close();
      throw error;
    }
    registration.#follow().catch(() => undefined);
    return registration;
  }

  /** Removes the key, unless another client has overwritten it. If no node can be reached, it expires instead. */
  async close(): Promise<void> {
    this.#ending.close();
    // The key of a successor has another lease, so it stays.
    await (this.#revocation ??= revoke(this.#transport, this.#lease, this.#entry.ttlMs));
    this.#open.delete(this);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #put(): Op {
    return Op.put(this.#entry.key, this.#entry.value, { lease: this.#lease });
  }

  async #putIfAbsent(otherwise: Op[], signal: AbortSignal | undefined): Promise<void> {
    const body = { compare: [Check.absent({ key: this.#entry.key })], then: [this.#put()], else: otherwise };
    await this.#transport.call({ method: 'POST', path: '/v1/txn', body, idempotencyKey: randomUUID(), signal });
  }

  async #keepAlive(renewed: Moment): Promise<never> {
    const [{ ttlMs }, { signal }] = [this.#entry, this.#ending];
    for (;;) {
      await sleep(RENEWAL_PAUSE_MS, signal);
      await renewed.reach(ttlMs / 3, signal);
      try {
        // Attempts at silent nodes get longer and longer. One that began during an outage must end soon after it.
        renewed = await renew(this.#transport, this.#lease, ttlMs, ttlMs / 2, signal);
      } catch (error) {
        // The key has ended with the lease, so `follow` takes a new one.
        if (isLeaseGone(error)) renewed = new Moment();
      }
    }
  }

  /** Puts the key back whenever it is missing. */
  async #follow(): Promise<never> {
    const [{ key }, { signal }] = [this.#entry, this.#ending];
    for (let isFailing = false; ;) {
      try {
        for await (const batch of batches(this.#transport, { key, snapshot: true }, Infinity, signal)) {
          const hasNews = batch.isSnapshot || batch.events.length > 0;
          if (hasNews && !batch.events.some(event => event.record)) await this.#restore();
          isFailing = false;
        }
      } catch (error) {
        signal.throwIfAborted();
        const problem = `a registration cannot check or restore the key '${toKey(key)}', and keeps trying`;
        if (!isFailing) this.#transport.log.warn(`${problem}: ${messageOf(error)}`);
        isFailing = true;
      }
      await sleep(RETRY_MS, signal);
    }
  }

  async #restore(): Promise<void> {
    const { signal } = this.#ending;
    try {
      await this.#putIfAbsent([], signal);
    } catch (error) {
      if (!isLeaseGone(error)) throw error;
      this.#lease = (await requestLease(this.#transport, this.#entry.ttlMs, signal)).id;
      await this.#putIfAbsent([], signal);
    }
  }
}
