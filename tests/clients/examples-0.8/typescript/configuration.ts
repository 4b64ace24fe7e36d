// Live configuration: this program follows its settings, and sees each transaction as a whole.

import { Client } from 'raftkv';

const client = new Client({ timeoutMs: 30_000 });

for await (const { records } of await client.mirror({ prefix: 'config/' })) {
  const min = records.get('config/min')?.text ?? '1';
  const max = records.get('config/max')?.text ?? '4';
  if (/^\d+$/.test(min) && /^\d+$/.test(max)) console.log(`the pool has ${min} to ${max} connections`);
  else console.log('the pool stays as it is: a setting is not a number');
}
