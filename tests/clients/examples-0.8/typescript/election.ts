// Leader election: of several `election NAME`, one at a time starts a round of work each second.

import { setTimeout } from 'node:timers/promises';
import { Client, RaftkvError } from 'raftkv';

const client = new Client({ timeoutMs: 30_000 });

async function lead(name: string): Promise<void> {
  await using leadership = await client.campaign('scheduler', name);
  console.log(`${name} leads`);
  while (leadership.held) {
    await client.increment('rounds', 1, { guard: leadership.token });
    await setTimeout(1000);
  }
}

process.once('SIGTERM', () => void client.close().then(() => process.exit()));
const name = process.argv[2];
if (!name) throw new Error('usage: election NAME');
for (;;) {
  try {
    await lead(name);
  } catch (error) {
    if (!(error instanceof RaftkvError)) throw error;
    console.log(`${name} does not lead: ${error.message}`);
  }
  console.log(`${name} is a candidate again`);
  await setTimeout(1000);
}
