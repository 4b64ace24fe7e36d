import { Client } from 'raftkv';
import { createApp } from './app';

async function main(): Promise<void> {
  const client = new Client({ timeoutMs: 5000 });
  const app = await createApp(client);
  const server = app.listen(Number(process.env.PORT ?? 3000), 'localhost', error => {
    if (error) throw error;
    console.log(JSON.stringify(server.address()));
  });
  // Requests under way still need the client, so it is closed last.
  process.once('SIGTERM', () => server.close(() => void client.close()));
}

void main();
