// The choice of a node, the time limit and the pause for each attempt of one call.

import { setTimeout } from 'node:timers/promises';

import type { ErrorJson } from './documents.js';
import { refusal, Unavailable, type Refused } from './errors.js';

/** A node waits up to 2.5 s for a leader before it answers. */
export const ATTEMPT_MS = 3000;

const TEMPORARY_CODES = ['no_leader', 'overloaded', 'watch_too_slow', 'outcome_unknown'];

interface Traits {
  code?: string;
  /** The node may have processed the request. */
  isUncertain?: boolean;
  isSilence?: boolean;
  isDistrust?: boolean;
}

/** An attempt has failed, and another one can succeed. */
export class Failure extends Error {
  constructor(
    cause: string,
    readonly traits: Traits = {},
  ) {
    super(cause);
  }
}

export function failureOf({ error, code }: ErrorJson): Failure | Refused {
  if (!TEMPORARY_CODES.includes(code)) return refusal(error, code);
  return new Failure(error, { code, isUncertain: code === 'outcome_unknown' });
}

/** Waits, or throws the reason of the signal. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  await setTimeout(Math.max(0, ms), undefined, { signal }).catch(() => undefined);
  signal?.throwIfAborted();
}

export class Attempts {
  /** The start of the latest attempt. */
  begun = 0;
  readonly lastStart: number;
  readonly #nodes: string[];
  readonly #deadline: number;
  readonly #limitMs: number;
  readonly #failures = new Map<string, Failure>();
  #count = 0;
  #silences = 0;

  /** All calls share `nodes`, which is in the order of preference. */
  constructor(nodes: string[], timeoutMs: number, limitMs = ATTEMPT_MS) {
    this.#nodes = nodes;
    this.#deadline = performance.now() + timeoutMs;
    // An attempt without time for its answer would only make the outcome uncertain, and hide the cause.
    this.lastStart = this.#deadline - Math.min(1000, timeoutMs / 4);
    this.#limitMs = nodes.length > 1 ? Math.min(limitMs, timeoutMs / 2) : limitMs;
  }

  begin(): { node: string; limitMs: number } {
    this.begun = performance.now();
    // If all nodes are silent, the request may just be slow.
    const limitMs = this.#limitMs * 2 ** Math.min(Math.floor(this.#silences / this.#nodes.length), 4);
    return { node: this.#nodes[0]!, limitMs: Math.max(1, Math.min(limitMs, this.#deadline - this.begun)) };
  }

  /** Makes the node the last choice, and waits. Throws `Unavailable` if no attempt is left. */
  async failed(node: string, failure: Failure, signal?: AbortSignal): Promise<void> {
    const nodes = this.#nodes;
    nodes.push(...nodes.splice(nodes.indexOf(node), 1));
    this.#failures.set(node, failure);
    if (failure.traits.isSilence) this.#silences++;
    const rounds = ++this.#count / nodes.length;
    const pauseMs = Number.isInteger(rounds) ? Math.min(50 * 2 ** rounds, 1000) * (0.5 + Math.random() / 2) : 0;
    const traits = [...this.#failures.values()].map(each => each.traits);
    const isHopeless = traits.filter(each => each.isDistrust).length === nodes.length;
    if (performance.now() + pauseMs > this.lastStart || (isHopeless && this.#deadline < Infinity)) {
      const causes = [...this.#failures].map(([url, each]) => `${url}: ${each.message}`).join('; ');
      throw new Unavailable(`no node has served the request: ${causes}`, traits.find(each => each.code)?.code);
    }
    await sleep(pauseMs, signal);
  }
}
