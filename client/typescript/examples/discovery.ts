// Service discovery: `discovery SERVICE ADDRESS` registers an instance, and `discovery SERVICE` lists them.

import { setTimeout } from 'node:timers/promises';
import { Client, RaftkvError } from 'raftkv';

const client = new Client({ timeoutMs: 30_000 });

async function register(service: string, address: string): Promise<void> {
  for (;;) {
    try {
      // The registration lasts until the client is closed.
      await client.register(`service/${service}/${address}`, address);
      return console.log(`registered ${address}`);
    } catch (error) {
      if (!(error instanceof RaftkvError)) throw error;
      // The instance may start before the cluster.
      console.log(`not registered: ${error.message}`);
      await setTimeout(1000);
    }
  }
}

async function follow(service: string): Promise<void> {
  for await (const { records } of await client.mirror({ prefix: `service/${service}/` })) {
    const addresses = [...records.values()].map(record => record.text).sort();
    console.log(`instances: [${addresses.join(', ')}]`);
  }
}

process.once('SIGTERM', () => void client.close().then(() => process.exit()));
const [service, address] = process.argv.slice(2);
if (!service) throw new Error('usage: discovery SERVICE [ADDRESS]');
await (address ? register(service, address) : follow(service));
