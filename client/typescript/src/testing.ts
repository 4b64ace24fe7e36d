// A real node for the tests of an application: `import { startNode } from 'raftkv/testing'`.

/// <reference lib="esnext.disposable" preserve="true" />

import { spawn, type ChildProcessByStdio } from 'node:child_process';
import { existsSync, mkdtempSync } from 'node:fs';
import { createRequire } from 'node:module';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';

import { checkOptions } from './arguments.js';
import { Client } from './client.js';
import { parse } from './documents.js';
import type { ClientOptions } from './settings.js';

export interface NodeOptions {
  /**
   * The path of the server. Default: that of the package `raftkv-server`, or else `raftkv` on the `PATH`, or a
   * `server` beside `kvctl`.
   */
  program?: string;
  /** Further flags of the server, such as `['--history-seconds', '1']`. */
  flags?: string[];
}

/**
 * Runs the server until standard input ends, and then removes the directory. The input also ends if the test process
 * is killed or forgets to stop the node, so nothing is left behind.
 */
const SUPERVISOR = `
  trap '' HUP INT TERM
  directory=$1; shift
  "$@" </dev/null &
  exec 2>/dev/null
  read -r _
  kill -KILL $!; wait; rm -rf "$directory"`;

const FLAGS = '--id test --listen 127.0.0.1:0 --http 127.0.0.1:0 --log-format json --log-segment-mib 4'.split(' ');
const START_MS = 60_000;

type Supervisor = ChildProcessByStdio<Writable, null, Readable>;

/** A cluster of one node, with a free port and a temporary directory. */
export class TestNode implements AsyncDisposable {
  /** The URL of its HTTP port, for the option `endpoints` or the variable `KVCTL_ENDPOINTS`. */
  readonly url: string;
  readonly #remove: () => Promise<void>;
  readonly #clients: Client[] = [];

  /** @internal */
  constructor(url: string, remove: () => Promise<void>) {
    this.url = url;
    this.#remove = remove;
  }

  /** Returns a new client of this node, which `stop` closes. It ignores kvctl's variables. */
  client(options: Omit<ClientOptions, 'endpoints'> = {}): Client {
    const client = new Client({ ...options, endpoints: this.url, variables: {} });
    this.#clients.push(client);
    return client;
  }

  /** Closes the clients, ends the node, and removes its data. */
  async stop(): Promise<void> {
    await Promise.all(this.#clients.splice(0).map(client => client.close()));
    await this.#remove();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

/** Starts an empty node, and waits until it serves requests. */
export async function startNode(options: NodeOptions = {}): Promise<TestNode> {
  checkOptions('startNode', options, ['program', 'flags']);
  const { program = serverOfPackage() ?? findServer(), flags = [] } = options;
  const directory = mkdtempSync(join(tmpdir(), 'raftkv-'));
  // The settings of a real node must not make this one join its cluster, or keep it from starting.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(RAFTKV|ETCD)_/.test(name)));
  const command = [directory, program, ...FLAGS, '--data-dir', join(directory, 'data'), ...flags];
  const child = spawn('/bin/sh', ['-c', SUPERVISOR, 'sh', ...command], { env, stdio: ['pipe', 'ignore', 'pipe'] });
  const hasEnded = new Promise(resolve => child.once('exit', resolve).once('error', resolve));
  const remove = async (): Promise<void> => {
    child.ref();
    child.stdin.destroy();
    await hasEnded;
  };
  try {
    const url = await urlWhenReady(child, program);
    for (const handle of [child, child.stdin as Socket, child.stderr as Socket]) handle.unref();
    return new TestNode(url, remove);
  } catch (error) {
    await remove();
    throw error;
  }
}

/**
 * Looks in the project of the working directory, and then beside this library. The programs of a package are on the
 * `PATH` only in a script of npm.
 */
function serverOfPackage(): string | undefined {
  // Only the build for bundlers has no file of its own.
  const ownFile = typeof __filename === 'string' ? [__filename] : [];
  for (const origin of [join(process.cwd(), 'package.json'), ...ownFile]) {
    try {
      return (createRequire(origin)('raftkv-server') as { programPath(name: string): string }).programPath('raftkv');
    } catch {
      continue;
    }
  }
  return undefined;
}

/** A build from source names the program `server`. That name is common, so it counts only beside `kvctl`. */
function findServer(): string {
  const folders = (process.env.PATH ?? '').split(delimiter).filter(Boolean);
  const built = folders.filter(folder => existsSync(join(folder, 'kvctl'))).map(folder => join(folder, 'server'));
  const program = [...folders.map(folder => join(folder, 'raftkv')), ...built].find(path => existsSync(path));
  if (program) return program;
  throw new Error('the server `raftkv` is not on the PATH: install raftkv-server, or set the option `program`');
}

/** Reads the log of the node, which names the port that the system has chosen. */
async function urlWhenReady(child: Supervisor, program: string): Promise<string> {
  const lines: string[] = [];
  let address: string | undefined;
  const timer = setTimeout(() => child.stdin.destroy(), START_MS);
  try {
    for await (const line of createInterface(child.stderr)) {
      lines.push(line);
      const { http, status } = (parse(line) ?? {}) as { http?: string; status?: string };
      address ??= http;
      if (status === 'SERVING' && address) return `http://${address}`;
    }
  } finally {
    clearTimeout(timer);
    // A full pipe would block the node's log.
    setImmediate(() => child.stderr.resume());
  }
  throw new Error(`${program} did not start:\n${lines.join('\n')}`);
}
