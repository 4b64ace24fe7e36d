// The connections to one URL. It can be a single node, a load balancer, or a name with several addresses.

import * as http from 'node:http';
import * as https from 'node:https';
import type { LookupFunction } from 'node:net';
import type { SecureContext } from 'node:tls';

import { Name } from './names.js';

/** The way that one attempt takes to a node. */
export interface Route {
  endpoint: Endpoint;
  agent: http.Agent;
  /** The IP address, as soon as it is known. */
  address?: string;
}

export class Endpoint {
  readonly url: string;
  readonly isTls: boolean;
  /** A URL with an IP address has none. */
  readonly name: Name | undefined;
  #agent: http.Agent | undefined;
  #secureContext: SecureContext | undefined;
  /** The addresses that have failed, with the latest failure last. */
  #failed: string[] = [];

  constructor(url: string) {
    this.url = url;
    this.isTls = url.startsWith('https:');
    this.name = Name.of(url);
  }

  /** Returns the route for the next attempt. A renewed certificate gets new connections. */
  route(secureContext: SecureContext | undefined): Route {
    if (secureContext !== this.#secureContext) this.disconnect();
    this.#secureContext = secureContext;
    const options = { keepAlive: true, lookup: this.#lookup, secureContext };
    this.#agent ??= this.isTls ? new https.Agent(options) : new http.Agent(options);
    return { endpoint: this, agent: this.#agent };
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

  /** Resolves the host name, and moves the addresses that have failed to the end. */
  readonly #lookup: LookupFunction = (_, options, callback) => {
    this.name!.addresses().then(
      found => {
        this.#failed = this.#failed.filter(failed => found.some(({ address }) => address === failed));
        found.sort((a, b) => this.#failed.indexOf(a.address) - this.#failed.indexOf(b.address));
        if (options.all) callback(null, found);
        else callback(null, found[0]!.address, found[0]!.family);
      },
      (error: Error) => callback(error, []),
    );
  };
}
