// Lookups of host names, shared by all clients of the process.
//
// A resolver needs seconds when its first name server is down, and fails while all are. So a lookup outlives the
// attempt that began it, and if its answer is late or missing, the last good one is used. An answer that the name does
// not exist ends that.

import { ADDRCONFIG, lookup, NOTFOUND, type LookupAddress } from 'node:dns';
import { isIP } from 'node:net';

/** The time limit for a new answer if an older one is known. */
const FRESH_MS = 100;

/** The same for a new client. It has no lease to lose, and the older answer can be of any age. */
const FIRST_FRESH_MS = 1000;

interface Lookup {
  /** Resolves with the failure, if there is one. */
  ended: Promise<Error | null>;
  /** Resolve after `FRESH_MS` and `FIRST_FRESH_MS`. */
  late: Promise<unknown>;
  lateForNewClient: Promise<unknown>;
}

const MAX_NAMES = 1024;

/** The most recently used names, oldest first. A client keeps its own names even after their eviction. */
const names = new Map<string, Name>();

export class Name {
  readonly #host: string;
  #found: LookupAddress[] = [];
  #running: Lookup | undefined;
  #wasAsked = false;

  private constructor(host: string) {
    this.#host = host;
  }

  /** Returns the name in a URL, unless it has an IP address. */
  static of(url: string): Name | undefined {
    const { hostname } = new URL(url);
    if (hostname.startsWith('[') || isIP(hostname)) return undefined;
    const name = names.get(hostname) ?? new Name(hostname);
    names.delete(hostname);
    names.set(hostname, name);
    const [oldest] = names.keys();
    if (oldest !== undefined && names.size > MAX_NAMES) names.delete(oldest);
    return name;
  }

  /** Whether a new connection has to wait for the resolver. */
  get isUnknown(): boolean {
    return this.#found.length === 0;
  }

  /** Begins the first lookup, so that a failover need not wait for it. */
  prepare(): void {
    if (!this.#wasAsked) this.#ask();
  }

  /** The last good answer, which is empty before the first one. */
  get known(): LookupAddress[] {
    return [...this.#found];
  }

  /** Returns at least one address, or throws. */
  async addresses({ isNewClient }: { isNewClient: boolean }): Promise<LookupAddress[]> {
    const { ended, late, lateForNewClient } = this.#ask();
    await Promise.race([ended, isNewClient ? lateForNewClient : late]);
    if (this.isUnknown) {
      const error = await ended;
      if (this.isUnknown) throw new Error(`the lookup of the host name has failed: ${error?.message ?? 'no address'}`);
    }
    return this.known;
  }

  #ask(): Lookup {
    if (this.#running) return this.#running;
    this.#wasAsked = true;
    const hints = process.platform === 'win32' ? 0 : ADDRCONFIG;
    const ended = new Promise<Error | null>(resolve => {
      lookup(this.#host, { all: true, hints }, (error, found) => {
        if (!error && found.length > 0) this.#found = found;
        if (error?.code === NOTFOUND) this.#found = [];
        resolve(error);
      });
    }).finally(() => (this.#running = undefined));
    const after = (ms: number) => new Promise(resolve => setTimeout(resolve, ms).unref());
    return (this.#running = { ended, late: after(FRESH_MS), lateForNewClient: after(FIRST_FRESH_MS) });
  }
}
