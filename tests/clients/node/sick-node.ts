// The column of the TypeScript library in the matrix of tests/sick-node, whose README says what it does and prints.

import { setTimeout } from 'node:timers/promises';
import { Client } from 'raftkv';

const name = process.env.NAME!;
const client = new Client({ endpoints: process.env.ENDPOINTS!, timeoutMs: 5000 });

/** Reports one call, and returns whether it has succeeded. */
async function call(request: () => Promise<unknown>): Promise<boolean> {
  console.log('call');
  try {
    await request();
    console.log('ok');
    return true;
  } catch (error) {
    console.log(`failed ${String(error).replaceAll('\n', ' ')}`);
    return false;
  }
}

async function read(expected: string): Promise<void> {
  const value = (await client.get(`${name}/key`))?.text;
  if (value !== expected) throw new Error(`wrote ${expected}, and read ${value}`);
}

const lock = await client.lock(`${name}/lock`, { ttlMs: 10_000 });
lock.signal.addEventListener('abort', () => console.log(`lost ${lock.signal.reason}`));

const ticks = await client.watch('tick');
void (async () => {
  for await (const { events } of ticks) for (const { record } of events) console.log(`event ${record?.text}`);
})().catch(console.error);

for (let round = 0; ; round++) {
  if (await call(() => client.set(`${name}/key`, String(round)))) await call(() => read(String(round)));
  await setTimeout(200);
}
