// Time that keeps counting while the machine sleeps.

import { setTimeout } from 'node:timers/promises';

/** Timers stand still during a suspend, so a long wait looks at the clocks this often. */
const LOOK_MS = 1000;

/**
 * A point in time, by two clocks. The monotonic clock stops while a laptop or a virtual machine is suspended, and the
 * wall clock can be set back. Either would make a lease look younger than it is, so the greater age counts.
 */
export class Moment {
  readonly #monotonic = performance.now();
  readonly #wall = Date.now();

  get ageMs(): number {
    return Math.max(performance.now() - this.#monotonic, Date.now() - this.#wall);
  }

  /** Waits until the moment has this age, or throws the reason of the signal. */
  async reach(ageMs: number, signal: AbortSignal): Promise<void> {
    while (this.ageMs < ageMs) await sleep(Math.min(ageMs - this.ageMs, LOOK_MS), signal);
  }
}

/** Waits, or throws the reason of the signal. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  await setTimeout(Math.max(0, ms), undefined, { signal }).catch(() => undefined);
  signal?.throwIfAborted();
}
