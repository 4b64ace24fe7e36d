// A test of an application that has installed `raftkv` and `raftkv-server`, and has no server on its PATH.

import assert from 'node:assert/strict';
import { startNode } from 'raftkv/testing';

const node = await startNode();
const client = node.client();
await client.set('greeting', 'hello');
assert.equal((await client.get('greeting')).text, 'hello');
await node.stop();
