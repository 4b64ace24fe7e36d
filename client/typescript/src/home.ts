// Decides which connections a client uses, so that its calls stay in one cluster and its login stays private.
//
// Suppose that a machine of a test cluster is wiped and added to production, while a client of the test cluster still
// has its URL. When the client fails over to that URL, its deletes would reach production. So with several endpoints,
// a new connection waits for the status of its node. If that names an unknown cluster, a survey of the endpoints
// decides whether the client moves there, as it does after a restore.

import { setMaxListeners } from 'node:events';
import { BlockList, isIPv6, type Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';

import { Failure } from './attempts.js';
import { parse } from './documents.js';
import type { Endpoint } from './endpoint.js';
import { AccessDenied, Refused } from './errors.js';
import type { Settings } from './settings.js';
import { clusterOf, doubt, isComplete, type Finding, type StatusJson } from './survey.js';
import type { Request, Transport } from './transport.js';

/** The time that the other endpoints get for their answers, but at most a quarter of the client's time-out. */
const SURVEY_MS = 1500;

/** The same before a client leaves its cluster, which may only be slow, but at most half of the time-out. */
const LEAVING_MS = 5000;

const LOOPBACK = new BlockList();
LOOPBACK.addSubnet('127.0.0.0', 8);
LOOPBACK.addAddress('::1', 'ipv6');

type Statuses = Map<Endpoint, StatusJson | undefined>;

/** The cluster of a client. */
export class Home {
  /** Whether the client has yet to reach its cluster. */
  isNew = true;
  readonly #transport: Transport;
  readonly #settings: Settings;
  #cluster: string | undefined;
  /** The cluster that the client had when it admitted a connection. */
  readonly #admitted = new WeakMap<Socket, string | undefined>();
  /** The running checks by URL and address. One serves a burst of calls. */
  readonly #checks = new Map<string, Promise<void>>();

  constructor(transport: Transport, settings: Settings) {
    this.#transport = transport;
    this.#settings = settings;
  }

  /** Returns those addresses of an endpoint to which the login may be sent, or throws if there is none. */
  keepPrivate<T extends { address: string }>({ url, isTls }: Endpoint, found: T[]): T[] {
    if (!this.#settings.login || isTls || this.#settings.isNetworkTrusted) return found;
    const local = found.filter(({ address }) => LOOPBACK.check(address, isIPv6(address) ? 'ipv6' : 'ipv4'));
    if (local.length > 0) return local;
    const message =
      `the password or token was not sent, because it would leave this machine unencrypted. Use https:// for ${url}, ` +
      'or, if nobody else can read this network, pass trustedNetwork: true or set KVCTL_TRUSTED_NETWORK=true';
    throw this.#refusal(new AccessDenied(message));
  }

  /** Resolves if the connection may be used. Rejects with `Failure` or `Refused` otherwise. */
  async admit(endpoint: Endpoint, socket: Socket, limitMs: number): Promise<void> {
    if (this.#transport.endpoints.length === 1) return void (this.isNew = false);
    if (this.#admitted.has(socket) && this.#admitted.get(socket) === this.#cluster) return;
    const key = `${endpoint.url} ${socket.remoteAddress}`;
    let check = this.#checks.get(key);
    check ??= this.#check(endpoint, socket.remoteAddress, limitMs).finally(() => this.#checks.delete(key));
    this.#checks.set(key, check);
    await check;
    this.#admitted.set(socket, this.#cluster);
  }

  /** A new client fails at once. One that has reached its cluster continues at the other endpoints. */
  #refusal(error: Refused): Refused | Failure {
    return this.isNew ? error : new Failure(error.message);
  }

  async #check(endpoint: Endpoint, address: string | undefined, limitMs: number): Promise<void> {
    const status = await this.#status(endpoint, limitMs, { address });
    const cluster = clusterOf(status);
    // A node without a cluster refuses calls by itself.
    if (cluster === undefined || cluster === this.#cluster) return;
    const statuses: Statuses = new Map([[endpoint, status]]);
    const { timeoutMs } = this.#settings;
    // A survey that ended with a short attempt, such as that of a renewal, would miss answers.
    const surveyMs = this.#cluster ? Math.min(LEAVING_MS, timeoutMs / 2) : Math.min(SURVEY_MS, timeoutMs / 4);
    await this.#complete(statuses, surveyMs);
    const cause = doubt(this.#findings(statuses), { areDefaults: this.#settings.hasDefaultUrls });
    if (cause) throw this.#refusal(new Refused(cause));
    [this.#cluster, this.isNew] = [cluster, false];
  }

  /** Asks the endpoints that have not answered, for as long as their answers matter. */
  async #complete(statuses: Statuses, limitMs: number): Promise<void> {
    const isOver = () => isComplete(this.#findings(statuses), this.#cluster);
    if (isOver()) return;
    const over = new AbortController();
    setMaxListeners(0, over.signal);
    const ask = async (endpoint: Endpoint) => {
      statuses.set(endpoint, await this.#status(endpoint, limitMs, { signal: over.signal }));
      if (isOver()) over.abort();
    };
    await Promise.allSettled(this.#transport.endpoints.filter(each => !statuses.has(each)).map(ask));
  }

  #findings(statuses: Statuses): Finding[] {
    return this.#transport.endpoints.map(each => ({
      url: each.url,
      spellings: each.spellings(),
      status: statuses.get(each),
    }));
  }

  /** Returns the status, unless a proxy withholds it. */
  async #status(
    endpoint: Endpoint,
    limitMs: number,
    { address, signal }: { address?: string; signal?: AbortSignal },
  ): Promise<StatusJson | undefined> {
    const route = endpoint.routeForProbe(this.#settings.certificates?.current(), address);
    const request: Request = { method: 'GET', path: '/status', signal };
    try {
      const document = parse((await buffer(this.#transport.send(route, request, limitMs))).toString());
      return document && 'cluster_id' in document ? (document as StatusJson) : undefined;
    } catch (error) {
      if (error instanceof Refused) return undefined;
      // The call itself was not sent.
      if (error instanceof Failure) error.traits.isUncertain = false;
      throw error;
    }
  }
}
