import { Check, Client, Op } from 'raftkv';

const client = new Client(); // or new Client({ endpoints: ['https://db1:8080', ...], tokenFile })
const revision = await client.set('web/port', '5432'); // string or Uint8Array
await client.set('web/port', '5433', { ifRevision: revision }); // or ConditionFailed
console.log((await client.get('web/port', { revision }))?.text); // the past
await client.transact({
  when: [Check.absent('web/seat')],
  then: [Op.put('web/seat', 'alice'), Op.increment('web/sold')],
});
console.log((await client.list({ prefix: 'web/' })).records.map(record => record.key));
await client.setJson('web/pool', { min: 1, max: 4 }); // in a transaction: Op.putJson
console.log((await client.getJson<{ max: number }>('web/pool'))?.max); // or record.json(), or mirror.getJson(key)
console.log(JSON.stringify(await client.get('web/port'))); // {"key":"web/port","value":"5433","createRevision":"2",...}
const watch = await client.watch({ prefix: 'web/' });
await client.delete('web/seat');
for await (const { events } of watch) {
  console.log(events.map(event => [event.key, event.record?.text])); // one whole revision
  break;
}

const config = await client.mirror({ prefix: 'web/' });
console.log(config.get('web/port')?.text); // from memory; `for await (const view of config)` follows changes
config.close();
await using lease = await client.lease({ ttlMs: 10_000 });
await client.set('workers/bert', '10.0.0.8', { lease: lease.id });

await using leadership = await client.campaign('reports', 'bert', { timeoutMs: 60_000 }); // or client.lock('reports')
await client.set('report', 'done', { guard: leadership.token });
console.log(leadership.held, leadership.signal.aborted);
await client.set('web/port', 'oops');
console.log((await client.undo('web/port')).actions); // a dry run: Map { 'web/port' => 'restore' }
await client.undo('web/port', { apply: true }); // or: undo({ prefix: 'web/' }, { agoMs: 600_000, apply: true })
