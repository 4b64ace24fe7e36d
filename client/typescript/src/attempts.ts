// The choice of a node, the time limit and the pause for each attempt of one call.

import { Moment, sleep } from './clock.js';
import type { ErrorJson } from './documents.js';
import type { Route } from './endpoint.js';
import { AccessDenied, refusal, Unavailable, type Refused } from './errors.js';
import type { Request, Transport } from './transport.js';

/** A node waits up to 2.5 s for a leader before it answers. */
export const ATTEMPT_MS = 3000;

const QUICK_ATTEMPTS = 6;

/** A new connection with TLS needs a few round trips. */
const SHORTEST_ATTEMPT_MS = 250;

/** Work without a time limit gets a warning when it has failed for longer than a failover takes. */
const WARNING_MS = 5000;

const TEMPORARY_CODES = ['no_leader', 'overloaded', 'watch_too_slow', 'outcome_unknown'];

interface Traits {
  code?: string;
  /** The node may have processed the request. */
  isUncertain?: boolean;
  isSilence?: boolean;
  /** One side does not accept the certificate or token of the other. */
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

export class Attempts {
  /** The starts of the first and of the latest attempt. */
  first: Moment | undefined;
  latest = new Moment();
  readonly lastStart: number;
  readonly #transport: Transport;
  readonly #deadline: number;
  readonly #limitMs: number;
  readonly #leastNodes: number;
  readonly #failures = new Map<string, Failure>();
  #count = 0;
  #silences = 0;
  #quickLeft = 0;
  #quickMs = 0;
  #firstFailure: Moment | undefined;
  #hasWarned = false;

  /** The limit of an attempt doubles after a silence of each endpoint, but of at least `leastNodes` attempts. */
  constructor(transport: Transport, timeoutMs: number, limitMs = ATTEMPT_MS, leastNodes = 1) {
    this.#leastNodes = leastNodes;
    this.#transport = transport;
    this.#deadline = performance.now() + timeoutMs;
    // An attempt without time for its answer would only make the outcome uncertain, and hide the cause.
    this.lastStart = this.#deadline - Math.min(1000, timeoutMs / 4);
    this.#limitMs = Math.min(limitMs, timeoutMs / 2);
  }

  /**
   * Begins with quick attempts, because a load balancer can choose the same silent node again and again. They take at
   * most a third of `ttlMs`, which leaves time for an attempt of the usual length if the cluster is slow.
   */
  forRenewal(ttlMs: number): this {
    this.#quickMs = Math.min(this.#limitMs, Math.max(ttlMs / 20, SHORTEST_ATTEMPT_MS));
    this.#quickLeft = Math.min(QUICK_ATTEMPTS, Math.floor(ttlMs / 3 / this.#quickMs));
    return this;
  }

  begin(): { route: Route; limitMs: number } {
    this.latest = new Moment();
    this.first ??= this.latest;
    // If all endpoints are silent, the request may just be slow.
    const rounds = Math.floor(this.#silences / Math.max(this.#transport.endpoints.length, this.#leastNodes));
    const wantedMs = this.#quickLeft > 0 ? this.#quickMs : this.#limitMs * 2 ** Math.min(rounds, 4);
    const limitMs = Math.min(wantedMs, this.#deadline - performance.now());
    // A blocked event loop can end a pause late. Nobody would wait for the answer, so the request is not sent.
    if (limitMs <= 0) throw this.#unavailable();
    return { route: this.#transport.route(), limitMs: Math.max(1, limitMs) };
  }

  succeeded({ path }: Request): void {
    if (this.#hasWarned) this.#transport.log.info(`${path} is served again`);
  }

  /** Prepares the next attempt, and waits. Throws if the error is final, or `Unavailable` if no attempt is left. */
  async failed(route: Route, error: unknown, { path, signal }: Request): Promise<void> {
    signal?.throwIfAborted();
    const failure = this.#temporary(error);
    const { endpoints, log } = this.#transport;
    const { endpoint } = route;
    log.debug(`${endpoint.url}${path}: ${failure.message}`);
    endpoints.push(...endpoints.splice(endpoints.indexOf(endpoint), 1));
    // New connections would only add to an overload.
    if (failure.traits.code !== 'overloaded') endpoint.avoid(route);
    this.#failures.set(endpoint.url, failure);
    if (failure.traits.isSilence && this.#quickLeft > 0 && performance.now() < this.lastStart) {
      this.#quickLeft--;
      return;
    }
    if (failure.traits.isSilence) this.#silences++;
    const rounds = ++this.#count / endpoints.length;
    const pauseMs = Number.isInteger(rounds) ? Math.min(50 * 2 ** rounds, 1000) * (0.5 + Math.random() / 2) : 0;
    const traits = [...this.#failures.values()].map(each => each.traits);
    const isHopeless = traits.filter(each => each.isDistrust).length === endpoints.length;
    if (this.#deadline === Infinity) {
      this.#warnOnce(path, isHopeless);
    } else if (isHopeless || performance.now() + pauseMs > this.lastStart) {
      throw this.#unavailable();
    }
    await sleep(pauseMs, signal);
  }

  #unavailable(): Unavailable {
    const code = [...this.#failures.values()].find(each => each.traits.code)?.traits.code;
    return new Unavailable(`no node has served the request: ${this.#causes() || 'its time-out has passed'}`, code);
  }

  #temporary(error: unknown): Failure {
    if (error instanceof Failure) return error;
    // A watch or a renewal outlasts the gap between the end of a token and the arrival of the next one in its file.
    const isLogin = error instanceof AccessDenied && error.code === 'unauthenticated';
    if (!isLogin || this.#deadline < Infinity || !this.#transport.isLoginReplaceable) throw error;
    return new Failure(error.message, { code: error.code, isDistrust: true });
  }

  #warnOnce(path: string, isHopeless: boolean): void {
    this.#firstFailure ??= new Moment();
    if (this.#hasWarned || !(isHopeless || this.#firstFailure.ageMs >= WARNING_MS)) return;
    this.#hasWarned = true;
    this.#transport.log.warn(`no node serves ${path}, and the client keeps trying: ${this.#causes()}`);
  }

  #causes(): string {
    return [...this.#failures].map(([url, failure]) => `${url}: ${failure.message}`).join('; ');
  }
}
