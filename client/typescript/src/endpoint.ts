// The connections to one URL. It can be a single node, a load balancer, or a name with several addresses.

import type { LookupAddress } from 'node:dns';
import * as http from 'node:http';
import * as https from 'node:https';
import { isIP, type LookupFunction } from 'node:net';
import type { SecureContext } from 'node:tls';

import type { Home } from './home.js';
import { Name } from './names.js';

/** The way that one attempt takes to a node. */
export interface Route {
  endpoint: Endpoint;
  agent: http.Agent;
  /** The IP address, as soon as it is known. */
  address?: string;
  /** It serves one request for the status, which has no login and may reach any cluster. */
  isProbe?: boolean;
}

export class Endpoint {
  readonly url: string;
  readonly isTls: boolean;
  /** The host name or IP address, without brackets. */
  readonly host: string;
  /** A URL with an IP address has none. */
  readonly name: Name | undefined;
  readonly #port: string;
  readonly #home: Home;
  #agent: http.Agent | undefined;
  #secureContext: SecureContext | undefined;
  /** The addresses that have failed, with the latest failure last. */
  #failed: string[] = [];

  constructor(url: string, home: Home) {
    const { hostname, port } = new URL(url);
    this.url = url;
    this.isTls = url.startsWith('https:');
    this.host = hostname.replace(/^\[|\]$/g, '');
    this.name = Name.of(url);
    this.#port = port || (this.isTls ? '443' : '80');
    this.#home = home;
  }

  /** Returns its `host:port`, and the addresses that are known for it. */
  spellings(): string[] {
    const hosts = [this.host, ...(this.name?.known ?? []).map(({ address }) => address)];
    return hosts.map(host => `${host.includes(':') ? `[${host}]` : host}:${this.#port}`);
  }

  /** Returns the route for the next attempt. A renewed certificate gets new connections. */
  route(secureContext: SecureContext | undefined): Route {
    if (secureContext !== this.#secureContext) this.disconnect();
    this.#secureContext = secureContext;
    const lookup = lookupBy(async () => this.#home.keepPrivate(this, await this.#addresses(this.#home.isNew)));
    this.#agent ??= this.#newAgent({ keepAlive: true, lookup, secureContext });
    return { endpoint: this, agent: this.#agent };
  }

  /** Returns a route with a connection of its own, to this address or to any. */
  routeForProbe(secureContext: SecureContext | undefined, address: string | undefined): Route {
    const lookup = lookupBy(async () => (address ? [{ address, family: isIP(address) }] : this.#addresses(false)));
    return { endpoint: this, agent: this.#newAgent({ lookup, secureContext }), isProbe: true };
  }

  /**
   * Keeps the next attempt away from the node of a failed one. Behind a load balancer, any pooled connection may lead
   * to that node, so all of them are given up. Calls that fail together on the same pool replace it only once.
   */
  avoid({ agent, address }: Route): void {
    if (address !== undefined) this.#failed = [...this.#failed.filter(other => other !== address), address];
    if (agent === this.#agent) this.disconnect();
  }

  /** Closes the idle connections now, and the others after their answers. */
  disconnect(): void {
    if (!this.#agent) return;
    this.#agent.maxFreeSockets = 0;
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
    this.#agent = undefined;
  }

  #newAgent(options: https.AgentOptions): http.Agent {
    return this.isTls ? new https.Agent(options) : new http.Agent(options);
  }

  /** Resolves the host name, and moves the addresses that have failed to the end. */
  async #addresses(isNewClient: boolean): Promise<LookupAddress[]> {
    const found = await this.name!.addresses({ isNewClient });
    this.#failed = this.#failed.filter(failed => found.some(({ address }) => address === failed));
    return found.sort((a, b) => this.#failed.indexOf(a.address) - this.#failed.indexOf(b.address));
  }
}

function lookupBy(find: () => Promise<LookupAddress[]>): LookupFunction {
  return (_, options, callback) => {
    find().then(
      found => (options.all ? callback(null, found) : callback(null, found[0]!.address, found[0]!.family)),
      (error: Error) => callback(error, []),
    );
  };
}
