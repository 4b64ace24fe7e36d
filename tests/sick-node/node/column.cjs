// The column of the npm package etcd3. ../README.md says what it does and prints.

const { setTimeout } = require('node:timers/promises');
const { Etcd3 } = require('etcd3');

const TIMEOUT_MS = 10_000;
const INTERVAL_MS = 500;
const LEASE_SECONDS = 10;

/** @param {string} line */
function report(line) {
  console.log(line.replaceAll('\n', ' '));
}

/**
 * @param {string} label
 * @param {PromiseLike<unknown>} request
 */
function call(label, request) {
  report(`call ${label}`);
  request.then(
    () => report(`ok ${label}`),
    (error) => report(`failed ${label} ${error}`),
  );
}

/**
 * @param {Etcd3} client
 * @param {{ name: string, key: string, word: string }} watched
 */
async function watch(client, { name, key, word }) {
  const watcher = await client.watch().key(key).create();
  watcher.on('put', (record) => report(`${word} ${record.value}`));
  watcher.on('error', (error) => report(`ended ${name} ${error}`));
  return watcher;
}

/** @type {WeakSet<object>} */
const sent = new WeakSet();

/**
 * The library asks for these options before each attempt.
 * @param {import('etcd3').CallContext} context
 */
function callOptions(context) {
  if (context.isStream || !('params' in context)) return {};
  if (sent.has(context.params)) report('retry');
  sent.add(context.params);
  return { deadline: Date.now() + TIMEOUT_MS };
}

async function main() {
  const { ENDPOINTS: endpoints = '', NAME: name = '' } = process.env;
  // The library draws a host for each call and stream. The streams must begin at the first one, which falls sick.
  const random = Math.random;
  Math.random = () => 0;
  const client = new Etcd3({ hosts: endpoints.split(','), defaultCallOptions: callOptions });
  const lease = client.lease(LEASE_SECONDS);
  lease.on('lost', (error) => report(`lost ${error}`));
  await new Promise((resolve) => lease.once('keepaliveSucceeded', resolve));
  lease.on('keepaliveFailed', () => report('retry'));
  await watch(client, { name: 'quiet', key: 'tick-quiet', word: 'quiet' });
  // Both watches share one stream.
  (await watch(client, { name: 'busy', key: 'tick', word: 'event' })).on('disconnected', () => report('retry'));
  Math.random = random;

  for (let round = 0; ; round++) {
    // A timer can fire a little early.
    await setTimeout(INTERVAL_MS - (Date.now() % INTERVAL_MS) + 2);
    call(`#write-${round}`, client.put(`${name}/key`).value(round).exec());
    call(`#read-${round}`, client.get(`${name}/key`).exec());
  }
}

main();
