// Runs the commands of the scenarios with the TypeScript library. See ../README.md.

import { isUtf8 } from 'node:buffer';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { inspect } from 'node:util';
import { Check, Client, Op, RaftkvError } from 'raftkv';
import type { Batch, KeyValue, Leader, Lease, Lock, Mirror, View } from 'raftkv';
import { startNode } from 'raftkv/testing';

type Data = string | number[];

interface Command {
  id: number;
  op: string;
  on: number;
  key?: Data;
  prefix?: string;
  value?: Data;
  revision?: string;
  if_revision?: string;
  start_revision?: string;
  to_revision?: string;
  until_revision?: string;
  revisions?: string;
  ago?: number;
  all?: boolean;
  trusted_network?: boolean;
  apply?: boolean;
  force?: boolean;
  by?: string;
  guard?: [string, string];
  lease?: string;
  ttl?: number;
  timeout?: number;
  limit?: number;
  reverse?: boolean;
  endpoints?: string[];
  token?: string;
  token_file?: string;
  user?: string;
  password?: string;
  tls_ca?: string;
  tls_cert?: string;
  tls_key?: string;
}

const handles = new Map<number, unknown>();
const mirrors = new Map<number, Mirror>();
const aborts = new Map<number, AbortController>();

const data = (value: Data = '') => (typeof value === 'string' ? value : Uint8Array.from(value));
const shown = (value: Uint8Array) => (isUtf8(value) ? Buffer.from(value).toString() : [...value]);
const pairs = (records: KeyValue[]) => records.map(record => [shown(record.keyBytes), shown(record.value)]);
const integer = (digits?: string) => (digits === undefined ? undefined : BigInt(digits));
const ms = (seconds?: number) => (seconds === undefined ? undefined : seconds * 1000);

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

async function run(command: Command, signal: AbortSignal): Promise<unknown> {
  const { id, on, prefix = '', lease, limit, reverse } = command;
  const [client, holder] = [handles.get(on) as Client, handles.get(on) as Lease | Lock];
  const advance = async <T>() => (await (handles.get(on) as AsyncIterator<T, T>).next()).value;
  const [key, value] = [data(command.key), data(command.value)];
  const [ttlMs, timeoutMs, revision] = [ms(command.ttl), ms(command.timeout), integer(command.revision)];
  const guard = command.guard && { key: command.guard[0], revision: BigInt(command.guard[1]) };
  const ifRevision = integer(command.if_revision);
  const write = { signal, ...(guard && { guard }), ...(ifRevision !== undefined && { ifRevision }) };
  const keys = command.key === undefined ? { prefix } : key;
  const keep = (handle: unknown) => void handles.set(id, handle);
  switch (command.op) {
    case 'connect': {
      const { endpoints, token, user, password, trusted_network: trustedNetwork } = command;
      const files = {
        tokenFile: command.token_file,
        tlsCa: command.tls_ca,
        tlsCert: command.tls_cert,
        tlsKey: command.tls_key,
      };
      return keep(new Client({ endpoints, timeoutMs, token, user, password, trustedNetwork, ...files }));
    }
    case 'start_node': {
      const node = await startNode();
      keep(node);
      return node.url;
    }
    case 'close':
      return client.close();
    case 'abort':
      return aborts.get(on)?.abort();
    case 'get': {
      const record = await client.get(key, { revision, signal });
      return record && [shown(record.value), String(record.modRevision)];
    }
    case 'list':
      return pairs((await client.list({ prefix }, { limit, reverse, revision })).records);
    case 'scan':
      return pairs(await collect(client.scan({ prefix })));
    case 'count':
      return client.count({ prefix });
    case 'history':
      return (await collect(client.history(key))).map(change => change.record?.text);
    case 'set':
      return String(await client.set(key, value, { ...write, lease, ttlMs }));
    case 'delete':
      return client.delete(keys, { ...write, all: command.all });
    case 'increment':
      return String(await client.increment(key, integer(command.by), write));
    case 'claim': {
      const then = command.value === undefined ? [] : [Op.put(key, value)];
      const done = await client.transact({ when: [Check.absent(key)], then, otherwise: [Op.get(key)] });
      return [done.succeeded, pairs(done.results.flatMap(result => result.records))];
    }
    case 'undo': {
      const [toRevision, untilRevision] = [integer(command.to_revision), integer(command.until_revision)];
      const options = { toRevision, untilRevision, agoMs: ms(command.ago), apply: command.apply, force: command.force };
      const undone = await client.undo(keys, { ...options, all: command.all });
      return [Object.fromEntries(undone.actions), String(undone.untilRevision)];
    }
    case 'undo_revisions': {
      const subject = { revisions: command.revisions ?? '', ...(prefix && { prefix }) };
      const undone = await client.undo(subject, { apply: command.apply });
      return [undone.unrestored, undone.revisionsWritten, undone.atomic, undone.limited];
    }
    case 'watch': {
      const watch = await client.watch({ prefix }, { startRevision: integer(command.start_revision), signal });
      return keep(watch[Symbol.asyncIterator]());
    }
    case 'batch':
      return (await advance<Batch>()).events.map(event => [event.key, event.record?.text]);
    case 'mirror': {
      const mirror = await client.mirror({ prefix });
      mirrors.set(id, mirror);
      return keep(mirror[Symbol.asyncIterator]());
    }
    case 'mirrored':
      return mirrors.get(on)?.get(key)?.text;
    case 'age':
      return (mirrors.get(on)?.ageMs ?? NaN) / 1000;
    case 'view':
      return Object.fromEntries([...(await advance<View>()).records].map(([key, record]) => [key, record.text]));
    case 'register':
      return keep(await client.register(key, value, { ttlMs }));
    case 'lease': {
      const granted = await client.lease({ ttlMs });
      keep(granted);
      return granted.id;
    }
    case 'lock':
    case 'campaign': {
      const options = { ttlMs, timeoutMs, signal };
      const lock = await (command.op === 'lock' ? client.lock(key, options) : client.campaign(key, value, options));
      keep(lock);
      return [lock.token.key, String(lock.token.revision)];
    }
    case 'held':
      return holder.held;
    case 'lost':
      return void (holder.signal.aborted || (await once(holder.signal, 'abort')));
    case 'release':
      return mirrors.has(on) ? mirrors.get(on)?.close() : holder[Symbol.asyncDispose]();
    case 'leader':
      return (await client.leader(key))?.value;
    case 'observe':
      return keep(client.observe(key));
    case 'observed':
      return (await advance<Leader | undefined>())?.value;
    default:
      throw new Error(`unknown command ${command.op}`);
  }
}

function describe(error: Error): object {
  const { code = null, maybeApplied = false } = error instanceof RaftkvError ? error : {};
  const kind = error instanceof TypeError ? 'Invalid' : error.name;
  return { kind, code, maybe_applied: maybeApplied, message: inspect(error, { depth: null }) };
}

for await (const line of createInterface(process.stdin)) {
  const command = JSON.parse(line) as Command;
  const [abort, id] = [new AbortController(), command.id];
  aborts.set(id, abort);
  run(command, abort.signal).then(
    (result = null) => console.log(JSON.stringify({ id, result })),
    (error: Error) => console.log(JSON.stringify({ id, error: describe(error) })),
  );
}
