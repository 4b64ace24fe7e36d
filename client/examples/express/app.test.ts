import { once } from 'node:events';
import type { Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { startNode, type TestNode } from 'raftkv/testing';
import { createApp } from './app';

let node: TestNode;
let server: Server | undefined;

beforeEach(async () => {
  node = await startNode();
});

afterEach(async () => {
  server?.close();
  await node.stop();
});

async function startService(): Promise<string> {
  server = (await createApp(node.client())).listen(0, '127.0.0.1');
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function book(seat: string, name: string): Promise<number> {
  const headers = { 'Content-Type': 'application/json' };
  return (await fetch(seat, { method: 'PUT', headers, body: JSON.stringify({ name }) })).status;
}

test('a seat is sold once', async () => {
  const seat = `${await startService()}/seats/12a`;
  expect([await book(seat, 'alice'), await book(seat, 'bert')]).toEqual([201, 409]);
  expect(await (await fetch(seat)).json()).toEqual({ name: 'alice' });
});

test('nothing is sold while sales are closed', async () => {
  await node.client().set('config/sales', 'closed');
  expect(await book(`${await startService()}/seats/12a`, 'alice')).toBe(403);
  expect(await node.client().count({ prefix: 'seats/' })).toBe(0);
});
