// Service discovery: `discovery SERVICE ADDRESS` registers an instance, and `discovery SERVICE` lists them.

import { setTimeout } from 'node:timers/promises';
import { Client, RaftkvError } from 'raftkv';

const client = new Client({ timeoutMs: 30_000 });

async function stayRegistered(key: string, address: string): Promise<void> {
  await using lease = await client.lease({ ttlMs: 10_000 });
  const changes = await client.watch(key, { signal: lease.signal });
  const write = async () => {
    await client.set(key, address, { lease: lease.id });
    console.log(`registered ${address}`);
  };
  await write();
  for await (const { events } of changes) {
    if (events.some(event => !event.record)) await write();
  }
}

async function register(service: string, address: string): Promise<never> {
  for (;;) {
    try {
      await stayRegistered(`service/${service}/${address}`, address);
    } catch (error) {
      if (!(error instanceof RaftkvError)) throw error;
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
