// A job queue: this program works until the queue is empty.

import { Check, Client, Op, type KeyValue } from 'raftkv';

const client = new Client({ timeoutMs: 30_000 });

function resultOf(job: KeyValue): Op {
  if (/^[0-9]{1,6}$/.test(job.text)) return Op.increment('sum', Number(job.text) ** 2);
  return Op.put(`failed/${job.key}`, 'not a number below a million');
}

using queue = await client.mirror({ prefix: 'queue/' });
for await (const { records } of queue) {
  if (records.size === 0) break;
  const free = [...records.values()].filter(({ key }) => !key.endsWith('/claim') && !records.has(`${key}/claim`));
  const job = free[Math.floor(Math.random() * free.length)];
  if (!job) continue;
  const claim = `${job.key}/claim`;
  const taken = await client.transact({
    when: [Check.exists(job.key), Check.absent(claim)],
    then: [Op.put(claim, '', { ttlMs: 10_000 })],
    otherwise: [],
  });
  if (!taken.succeeded) continue;
  await client.transact({
    when: [Check.createRevision(claim, '=', taken.revision)],
    then: [resultOf(job), Op.delete(job.key), Op.delete(claim)],
    otherwise: [],
  });
}
