// What only the library for JavaScript has: options, JSON, logs and module formats. scenarios/node.py runs this file
// beside the installed package, with a cluster in KVCTL_ENDPOINTS and a prefix of its own in PREFIX.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createRequire } from 'node:module';
import process from 'node:process';
import { after, test } from 'node:test';
import { Check, Client, Op } from 'raftkv';

const client = new Client({ timeoutMs: 90_000 });
const ttlMs = 600_000;
after(() => client.close());

let folders = 0;
const newPrefix = () => `${process.env.PREFIX}${folders++}/`;

async function warningsOf(action) {
  const warnings = [];
  const collect = warning => warnings.push(`${warning.name}: ${warning.message}`);
  process.on('warning', collect);
  await action();
  await new Promise(resolve => process.nextTick(resolve));
  process.off('warning', collect);
  return warnings;
}

test('require and import get the same classes', () => {
  assert.equal(createRequire(import.meta.url)('raftkv').Client, Client);
});

test('an unknown field does not widen a delete', async () => {
  const prefix = newPrefix();
  for (const key of '159') await client.set(prefix + key, '');
  // No other test has keys in this range, whichever bound is ignored.
  const ranges = [{ prefix, to: `${prefix}5` }, { prefix, limit: 1 }, { prefix, key: `${prefix}1` }];
  for (const range of ranges) await assert.rejects(client.delete(range), /no option '(to|limit|key)'/);
  await assert.rejects(client.delete({ prefix }, { end: `${prefix}5` }), /no option 'end'/);
  assert.throws(() => Op.delete({ from: `${prefix}1`, end: `${prefix}5` }), /no option 'end'/);
  assert.throws(() => Op.delete({ from: `${prefix}1`, to: undefined }), /'to' is undefined/);
  assert.throws(() => Op.delete({ from: '', to: prefix }), /all: true/);
  assert.throws(() => Op.delete({ prefx: prefix }), /\[prefx\] is no range/);
  assert.equal(await client.count({ prefix }), 3);
});

test('an unknown option is refused, with the list of the known ones', async () => {
  const key = `${newPrefix()}a`;
  const signal = globalThis.AbortSignal.abort();
  const cases = [
    [() => new Client({ hosts: 'http://localhost:1' }), 'endpoints'],
    [() => new Client({ endpoint: 'http://localhost:1' }), 'endpoints'],
    [() => new Client({ token_file: 'token' }), 'tokenFile'],
    [() => client.set(key, '', { ifAbsent: true }), 'ifRevision'],
    [() => client.set(key, '', 5), 'ttlMs'],
    [() => client.register(key, '', { ttl: 1 }), 'ttlMs'],
    [() => client.delete(key, { dryRun: true }), 'all'],
    [() => client.set(key, '', { ttl: 1 }), 'ttlMs'],
    [() => client.set(key, '', { if_revision: 0 }), 'ifRevision'],
    [() => client.set(key, '', { leaseId: '1' }), 'lease'],
    [() => client.delete(key, { ifRevison: 0n }), 'ifRevision'],
    [() => client.increment(key, 1, { gaurd: {} }), 'guard'],
    [() => client.transact({ then: [Op.put(key, '', { ttl_seconds: 1 })] }), 'ttlMs'],
    [() => Op.get(key, { limt: 1 }), 'limit'],
    [() => client.get(key, { ago: 1 }), 'agoMs'],
    [() => client.list({ from: key, end: key }), 'to'],
    [() => client.list({ prefix: key }, { keys_only: true }), 'keysOnly'],
    [() => client.scan({ prefix: key }, { reversed: true }).next(), 'reverse'],
    [() => client.history(key, { limt: 1 }).next(), 'limit'],
    [() => client.watch(key, { revision: 1n, signal }), 'startRevision'],
    [() => client.mirror({ prefix: key }, { singal: signal }), 'signal'],
    [() => client.lease({ ttl: 1, signal }), 'ttlMs'],
    [() => client.lock(key, { timeout: 1, signal }), 'timeoutMs'],
    [() => client.campaign(key, '', { ttl: 1, signal }), 'ttlMs'],
  ];
  for (const [call, meant] of cases) {
    await assert.rejects(async () => call(), { name: 'TypeError', message: new RegExp(`its options are .*${meant}`) });
  }
  await assert.rejects(client.transact({ then: [Op.put(key, '')] }, { guard: {} }), /no option 'guard'/);
  assert.equal(await client.get(key), undefined);
});

test('an operation refuses a condition', () => {
  const ops = [
    options => Op.put('a', '', options),
    options => Op.putJson('a', 1, options),
    options => Op.delete('a', options),
    options => Op.increment('a', 1, options),
    options => Op.increment('a', options),
    options => Op.get('a', options),
  ];
  for (const op of ops) {
    for (const name of ['guard', 'ifRevision', 'when']) {
      assert.throws(() => op({ [name]: undefined }), { name: 'TypeError', message: /belong to the transaction/ });
    }
    assert.throws(() => op({ dryRun: true }), { name: 'TypeError', message: /no option 'dryRun'/ });
  }
  // `map` passes an index, which is no option.
  assert.equal(['a', 'b'].map(Op.delete).length, 2);
});

test('a condition without a value is refused', async () => {
  const key = `${newPrefix()}a`;
  await client.set(key, '1');
  for (const missing of [undefined, null]) {
    const calls = [
      () => client.set(key, '2', { ifRevision: missing }),
      () => client.setJson(key, 2, { guard: missing }),
      () => client.delete(key, { ifRevision: missing }),
      () => client.increment(key, 1, { guard: missing }),
      () => client.transact({ guard: missing, then: [Op.delete(key)] }),
      () => client.transact({ when: missing, then: [Op.delete(key)] }),
    ];
    for (const call of calls) await assert.rejects(call, { name: 'TypeError', message: /would have no condition/ });
  }
  assert.equal((await client.get(key, { revision: undefined })).text, '1');
});

test('a promise is not stored as JSON', async () => {
  const [key, error] = [`${newPrefix()}a`, { name: 'TypeError', message: /await/ }];
  for (const value of [Promise.resolve(1), { nested: [Promise.resolve(1)] }]) {
    await assert.rejects(client.setJson(key, value), error);
    assert.throws(() => Op.putJson(key, value), error);
  }
  assert.equal(await client.get(key), undefined);
});

test('ambiguous text is refused with both spellings', async () => {
  const prefix = newPrefix();
  await client.set(prefix, '', { ifRevision: 0n });
  await client.set(`${prefix}a`, '');
  const ranges = [k => client.list(k), k => client.scan(k).next(), k => client.count(k), k => client.mirror(k)];
  const others = [k => client.delete(k), k => client.watch(k), k => client.undo(k), Op.get, Op.delete, Check.absent];
  for (const [calls, text] of [[ranges, `${prefix}a`], [others, prefix]]) {
    const message = new RegExp(`{ prefix: '${text}' }.*{ key: '${text}' }`);
    for (const call of calls) await assert.rejects(async () => call(text), { name: 'TypeError', message });
  }
  assert.equal((await client.get(prefix)).key, prefix);
  assert.deepEqual([await client.delete({ key: prefix }), await client.count({ prefix })], [1, 1]);
  await (await client.lock(prefix, { ttlMs })).release();
});

test('all results survive JSON.stringify', async () => {
  const prefix = newPrefix();
  const [key, sent] = [`${prefix}a`, value => JSON.parse(JSON.stringify(value))];
  const revision = String(await client.set(key, 'größe'));
  const record = { key, value: 'größe', createRevision: revision, modRevision: revision, version: '1' };
  assert.deepEqual(sent(await client.get(key)), record);
  assert.deepEqual(sent(await client.list({ prefix })).records, [record]);
  assert.deepEqual(sent((await client.history(key).next()).value).record, record);
  assert.deepEqual(sent((await client.mirror({ prefix })).view()).records, { [key]: record });
  for await (const batch of await client.watch(key, { startRevision: BigInt(revision) })) {
    assert.deepEqual(sent(batch), { revision, events: [{ key, record }], isSnapshot: false });
    break;
  }
  const done = await client.transact({ then: [Op.increment(`${prefix}sum`, 2n ** 62n + 1n)] });
  assert.equal(sent(done).results[0].value, '4611686018427387905');
  await client.set(key, Uint8Array.of(0xff));
  assert.equal(sent(await client.get(key)).valueBase64, '/w==');

  const lock = await client.lock(prefix, { ttlMs });
  const guard = sent(lock.token);
  assert.deepEqual([sent(lock).token, sent(await client.leader(prefix)).token], [guard, guard]);
  await client.set(key, '', { guard });
  await lock.release();
  await assert.rejects(client.set(key, '', { guard }), { name: 'NotHeld' });
});

test('values can be JSON', async () => {
  const prefix = newPrefix();
  await client.setJson(`${prefix}a`, { sizes: [1, null] }, { ifRevision: 0n });
  await client.transact({ then: [Op.putJson(`${prefix}b`, 'text'), Op.put(`${prefix}c`, 'text')] });
  assert.deepEqual(await client.getJson(`${prefix}a`), { sizes: [1, null] });
  assert.equal((await client.mirror({ prefix })).getJson(`${prefix}b`), 'text');
  assert.equal(await client.getJson(`${prefix}missing`), undefined);
  await assert.rejects(client.getJson(`${prefix}c`), { name: 'SyntaxError', message: /c' is not JSON/ });
  await assert.rejects(client.setJson(`${prefix}a`, undefined), TypeError);
});

test('a mirror that has ended does not look fresh', async () => {
  const [prefix, other, stop] = [newPrefix(), new Client({ timeoutMs: 90_000 }), new globalThis.AbortController()];
  const mirrors = [
    await client.mirror({ prefix }),
    await client.mirror({ prefix }, { signal: stop.signal }),
    await other.mirror({ prefix }),
  ];
  assert.ok(mirrors.every(mirror => Number.isFinite(mirror.ageMs)));
  mirrors[0].close();
  stop.abort();
  await other.close();
  assert.deepEqual(mirrors.map(mirror => mirror.ageMs), [Infinity, Infinity, Infinity]);
});

test('a wrong guard or condition names its cure', async () => {
  const [key, lock] = [`${newPrefix()}a`, await client.lock(newPrefix(), { ttlMs })];
  await assert.rejects(client.set(key, '', { guard: lock }), { name: 'TypeError', message: /lock\.token/ });
  const transaction = { when: [false], then: [Op.put(key, '')] };
  await assert.rejects(client.transact(transaction), { name: 'TypeError', message: /Check\.value/ });
  assert.equal(await client.get(key), undefined);
});

test('a lost lock is logged, and a released one is not', async t => {
  const warn = t.mock.method(globalThis.console, 'warn', () => undefined);
  await (await client.lock(newPrefix(), { ttlMs })).release();
  const lock = await client.lock(newPrefix(), { ttlMs });
  await Promise.all([once(lock.signal, 'abort'), client.delete(lock.token.key)]);
  const losses = warn.mock.calls.map(call => call.arguments[0]).filter(line => line.includes('is lost'));
  assert.deepEqual(losses, [`raftkv: the lease ${lock.lease.id} is lost: the key of its lock was deleted`]);
});

test('a logger of the program gets the failed attempts', async () => {
  const lines = [];
  const logger = { debug: line => lines.push(line), info() { /* unused */ }, warn() { /* unused */ } };
  const endpoints = [process.env.CLOSED_URL, ...process.env.KVCTL_ENDPOINTS.split(',')];
  await new Client({ endpoints, logger, timeoutMs: 90_000 }).get('a');
  assert.match(lines[0], /ECONNREFUSED/);
  assert.throws(() => new Client({ logger: () => undefined }), /must have the methods/);
});

test('a view refuses a key outside of its range', async () => {
  const prefix = newPrefix();
  await client.set(`${prefix}c`, '');
  const part = await client.mirror({ from: `${prefix}a`, to: `${prefix}d` });
  const { records } = part.view();
  assert.equal(records.has(`${prefix}b`), false);
  const error = { name: 'TypeError', message: new RegExp(`the range that begins at '${prefix}a'`) };
  for (const read of [records.get, records.has]) assert.throws(() => read(`${prefix}d`), error);
  assert.deepEqual(records, new Map([[`${prefix}c`, part.get(`${prefix}c`)]]));
});

test('each view keeps its state through later changes', async () => {
  const prefix = newPrefix();
  const keys = Array.from({ length: 100 }, (_, number) => `${prefix}${number}`);
  await client.transact({ then: keys.map(key => Op.put(key, 'first')) });
  const views = (await client.mirror({ prefix }))[Symbol.asyncIterator]();
  const model = new Map(keys.map(key => [key, 'first']));
  const states = [[(await views.next()).value, new Map(model)]];
  for (let step = 0; step < 60; step++) {
    const key = keys[(step * step) % 41];
    if (step % 3 === 0 && model.delete(key)) await client.delete(key);
    else await client.set(key, model.set(key, `${step}`).get(key));
    states.push([(await views.next()).value, new Map(model)]);
  }
  for (const [view, expected] of states) {
    assert.deepEqual(keys.map(key => view.get(key)?.text), keys.map(key => expected.get(key)));
    assert.deepEqual(new Map([...view.records].map(([key, record]) => [key, record.text])), expected);
    assert.equal(globalThis.structuredClone(view).records.size, expected.size);
  }
  assert.throws(() => states[0][0].get('outside'), TypeError);
});

test('a registration ends with its client', async () => {
  const [key, other] = [`${newPrefix()}a`, new Client({ timeoutMs: 90_000 })];
  await other.register(key, '', { ttlMs });
  await other.close();
  assert.equal(await client.get(key), undefined);
});

test('many calls can share the signal of a lock', async () => {
  const lock = await client.lock(newPrefix(), { ttlMs });
  const get = () => client.get('a', { signal: lock.signal });
  assert.deepEqual(await warningsOf(() => Promise.all(Array.from({ length: 20 }, get))), []);
});

test('a waiter that gives up passes on no lock', async () => {
  const [name, other] = [newPrefix(), new Client({ timeoutMs: 90_000 })];
  const holder = await other.lock(name, { ttlMs });
  // More of them than one request reads, so that the last waiter must look further ahead.
  const impatient = Array.from({ length: 40 }, () => client.lock(name, { ttlMs, timeoutMs: 500 }));
  const gaveUp = Promise.all(impatient.map(waiter => assert.rejects(waiter, { name: 'NotAcquired' })));
  await Promise.all([gaveUp, assert.rejects(client.lock(name, { ttlMs, timeoutMs: 2000 }), { name: 'NotAcquired' })]);
  const last = client.lock(name, { ttlMs });
  await holder.release();
  assert.ok((await last).held);
});
