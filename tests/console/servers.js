// Real servers on loopback. They end with this process, also if it is killed.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';

export const PATIENCE_MS = 60_000;
export const directory = mkdtempSync(join(tmpdir(), 'raftkv-console-'));

const started = new Set();
// Below the ports of the Rust tests and those that the system selects, so a restarted node finds its own free.
let nextPort = randomInt(12_000, 19_000);

/** Repeats `check` until it throws no error. */
export async function eventually(check) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await setTimeout(100);
  }
}

const freeAddress = () => eventually(async () => {
  const port = nextPort++;
  const listener = createServer().listen(port, '127.0.0.1');
  await once(listener, 'listening');
  await once(listener.close(), 'close');
  return `127.0.0.1:${port}`;
});

export class Node {
  static async prepare(id) {
    const [address, http] = [await freeAddress(), await freeAddress()];
    const data = join(mkdtempSync(join(directory, id)), 'data');
    return Object.assign(new Node(), { id, address, http, data, url: `http://${http}`, log: '' });
  }

  start(flags = this.flags) {
    this.flags = flags;
    this.process = spawn(join(process.env.RAFTKV_BIN_DIR, 'server'), [
      '--id', this.id, '--listen', this.address, '--http', this.http, '--data-dir', this.data,
      '--log-segment-mib', '4', '--stop-with-input', ...flags,
    ]);
    this.process.stderr.on('data', text => (this.log += text));
    this.exit = once(this.process, 'exit');
    started.add(this);
    return this;
  }

  ready() {
    return eventually(() => this.call('GET', '/readyz')).catch(error => assert.fail(`${error}\n${this.log}`));
  }

  async kill() {
    this.process.kill('SIGKILL');
    await this.exit;
  }

  async call(method, path, body) {
    const response = await fetch(this.url + path, { method, body: JSON.stringify(body), headers: this.headers });
    const answer = await response.json();
    assert.ok(response.ok || answer.code === 'key_not_found', `${method} ${path}: ${answer.error}`);
    return answer;
  }

  async set(key, value, options) {
    const base64 = bytes => Buffer.from(bytes).toString('base64');
    const body = { key_base64: base64(key), value_base64: base64(value), ...options };
    return (await this.call('POST', '/set', body)).revision;
  }

  /** Sets many keys, in transactions. */
  async setAll(count, keyAt, value = '') {
    for (let first = 0; first < count; first += 1000) {
      const put = (_, at) => ({ put: { key: keyAt(first + at), value } });
      await this.call('POST', '/v1/txn', { then: Array.from({ length: Math.min(1000, count - first) }, put) });
    }
  }

  /** Sets 20 keys that do not fit into one transaction. */
  async setLarge(prefix) {
    for (let at = 0; at < 20; at++) await this.set(`${prefix}${at}`, 'v'.repeat(600_000));
  }

  async value(key) {
    const encoded = Buffer.from(key).toString('hex').replace(/../g, '%$&');
    return (await this.call('GET', `/get?key=${encoded}`)).value;
  }

  /** Gives the role `app` a permission for the keys from `from` to `to`, or for one key. */
  grant(permType, from, to = '') {
    return this.call('POST', '/v3/auth/role/grant', { name: 'app', perm: { permType, key: btoa(from), range_end: btoa(to) } });
  }

  /** Enables the users root and alice, whose passwords are their names. Alice has the role `app`, and calls are root's. */
  async secure() {
    const auth = (path, body = {}) => this.call('POST', `/v3/auth/${path}`, body);
    await auth('role/add', { name: 'app' });
    for (const [user, role] of [['root', 'root'], ['alice', 'app']]) {
      await auth('user/add', { name: user, password: user });
      await auth('user/grant', { user, role });
    }
    await auth('enable');
    const { token } = await auth('authenticate', { name: 'root', password: 'root' });
    this.headers = { Authorization: `Bearer ${token}` };
  }

  /** Joins the queue of a lock. Returns the lease. */
  async lock(name, owner, id) {
    const { id: lease } = await this.call('POST', '/v1/leases', { ttl_seconds: 3600, id });
    await this.set(`${name}/${lease}`, owner, { lease });
    return lease;
  }
}

export async function startNodes(count, flags = []) {
  const nodes = await Promise.all(Array.from({ length: count }, (_, at) => Node.prepare(`node${at + 1}`)));
  const peers = count > 1 ? ['--peers', nodes.map(node => `${node.id}=${node.address}`).join()] : [];
  await Promise.all(nodes.map(node => node.start([...peers, ...flags]).ready()));
  return nodes;
}

/** Three nodes that end with the test, the leader first. */
export async function startCluster(test) {
  const nodes = await startNodes(3);
  test.after(() => Promise.all(nodes.map(node => node.kill())));
  const { leader } = await nodes[0].call('GET', '/status');
  return nodes.sort((a, b) => (b.id === leader) - (a.id === leader));
}

let shared;

/** One node for all tests that only need a prefix of their own. */
export const sharedNode = async () => (await (shared ??= startNodes(1)))[0];

export async function stopServers() {
  await Promise.all([...started].map(node => node.kill()));
  rmSync(directory, { recursive: true });
}
