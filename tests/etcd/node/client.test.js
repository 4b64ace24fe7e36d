// Tests of the package etcd3 against the cluster that node.sh starts.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { after, test } = require('node:test');
const { Etcd3, EtcdLeaseInvalidError, EtcdLockFailedError } = require('etcd3');

const client = new Etcd3({ hosts: process.env.ENDPOINTS.split(',') });
after(() => client.close());

test('keys in a namespace', async () => {
  const space = client.namespace('space/');
  await space.put('a').value('2');
  await space.put('b').value('1');
  await space.put('a').touch();
  assert.deepEqual(await space.getAll().strings(), { a: '2', b: '1' });
  assert.deepEqual(await space.getAll().sort('Value', 'Ascend').keys(), ['b', 'a']);
  assert.equal((await space.delete().all()).deleted, '2');
  assert.equal(await space.getAll().count(), 0);
});

test('transaction', async () => {
  const create = () => client.if('t', 'Create', '==', 0).then(client.put('t').value('1')).else(client.get('t')).commit();
  assert.equal((await create()).succeeded, true);
  assert.equal(String((await create()).responses[0].response_range.kvs[0].value), '1');
});

test('software transactions', async () => {
  const increment = async (txn) => txn.put('count').value((await txn.get('count').number()) + 1);
  await client.put('count').value(0);
  await Promise.all(Array.from({ length: 5 }, () => client.stm({ retries: 20 }).transact(increment)));
  assert.equal(await client.get('count').number(), 5);
});

test('watch of a leased key', async () => {
  const watcher = await client.watch().prefix('leased/').withPreviousKV().create();
  const [put, deleted] = [once(watcher, 'put'), once(watcher, 'delete')];
  const lease = client.lease(60);
  await lease.put('leased/a').value('1');
  assert.equal((await put)[0].lease, await lease.grant());
  assert.equal((await lease.keepaliveOnce()).TTL, '60');
  await lease.revoke();
  assert.equal(String((await deleted)[1].value), '1');
  await watcher.cancel();
});

test('error text of a missing lease', () => assert.rejects(client.put('a').lease('99').exec(), EtcdLeaseInvalidError));

test('lock', async () => {
  await client.lock('lock').do(() => assert.rejects(client.lock('lock').acquire(), EtcdLockFailedError));
  assert.equal(await client.lock('lock').do(() => 'inside'), 'inside');
});

test('election', async () => {
  const election = client.election('office');
  const first = await election.campaign('first').wait();
  const elected = election.campaign('second').wait();
  const observer = await election.observe();
  assert.equal(observer.leader(), 'first');
  await first.resign();
  const second = await elected;
  while (observer.leader() !== 'second') await once(observer, 'change');
  await observer.cancel();
  await second.resign();
});
