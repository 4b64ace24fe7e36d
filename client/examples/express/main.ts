import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { Client } from 'raftkv';
import { createApp } from './app';

async function main(): Promise<void> {
  const client = new Client({ timeoutMs: 5000 });
  const app = await createApp(client);
  const server = app.listen(Number(process.env.PORT ?? 3000), 'localhost');
  await once(server, 'listening');
  const address = `localhost:${(server.address() as AddressInfo).port}`;
  // Callers find the running instances below this prefix.
  const registration = await client.register(`service/seats/${address}`, address);
  // Requests under way still need the client, so it is closed last.
  process.once('SIGTERM', () => void registration.close().then(() => server.close(() => void client.close())));
  console.log(JSON.stringify(server.address()));
}

void main();
