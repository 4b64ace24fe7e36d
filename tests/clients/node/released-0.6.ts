// A program written against the library of 0.6 (commit 9ef964f). It must compile and work unchanged.

import assert from 'node:assert/strict';
import { Check, Client, ConditionFailed, Op, type Keys, type Token } from 'raftkv';

const app = process.argv[2]!;
const settings = { timeoutMs: 90_000, title: 'a field that only the program uses' };
const client = new Client(settings);

const revision = await client.set(`${app}port`, '5432');
await client.set(`${app}port`, '5433', { ifRevision: revision });
await assert.rejects(client.set(`${app}port`, '1', { ifRevision: revision }), ConditionFailed);
assert.equal((await client.get(`${app}port`, { revision }))?.text, '5432');
await client.transact({ when: [Check.absent(`${app}seat`)], then: [Op.put(`${app}seat`, 'alice')] });

// Text is a prefix in these calls, and one key in the others.
const count = (keys: Keys) => client.count(keys);
assert.deepEqual((await client.list(app)).records.map(record => record.key), [`${app}port`, `${app}seat`]);
for await (const record of client.scan(`${app}po`)) assert.equal(record.text, '5433');
const folder = await client.watch(app);
await client.set(`${app}other`, '');
const created = await client.set(app, 'a key that ends in a slash');
for await (const batch of folder) {
  assert.deepEqual({ ...batch, events: batch.events.map(event => event.key) }, {
    revision: created,
    events: [app],
    isSnapshot: false,
  });
  break;
}
assert.deepEqual([await client.delete(app), await count(app)], [1, 3]);

await using leadership = await client.campaign(`${app}reports`, 'bert', { ttlMs: 600_000 });
const token: Token = { key: leadership.token.key, revision: leadership.token.revision };
assert.deepEqual(leadership.token, token);
const shared = { guard: token, lease: leadership.lease.id };
await client.set(`${app}report`, 'done', shared);
assert.equal(await client.delete(`${app}report`, shared), 1);
await client.transact({ then: [`${app}report`].map(Op.delete) });

// The program follows its settings until SIGTERM, and then ends with the status 0.
process.once('SIGTERM', () => void client.close().then(() => process.exit()));
for await (const { records } of await client.mirror(app)) console.log(records.get(`${app}port`)?.text);
