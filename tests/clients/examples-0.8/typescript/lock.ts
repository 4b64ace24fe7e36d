// A lock with fencing: this program writes a line of its input, unless it has lost its lock meanwhile.

import { createInterface } from 'node:readline/promises';
import { Client, NotHeld } from 'raftkv';

const client = new Client({ timeoutMs: 30_000 });

async function readLine(): Promise<string> {
  for await (const line of createInterface(process.stdin)) {
    process.stdin.destroy();
    return line;
  }
  throw new Error('there is no report');
}

process.once('SIGTERM', () => void client.close().then(() => process.exit(143)));
try {
  await using lock = await client.lock('lock/report');
  console.log(`locked with token ${lock.token.revision}; type the report`);
  await client.set('report', await readLine(), { guard: lock.token });
  console.log('written');
} catch (error) {
  if (!(error instanceof NotHeld)) throw error;
  console.error('the lock was lost, so nothing was written');
  process.exitCode = 1;
}
