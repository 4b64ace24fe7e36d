// Keys, values and ranges, and their form in requests and answers.

import { isUtf8 } from 'node:buffer';
import { types } from 'node:util';

import { checkOptions, unknownNames, warnOnce } from './arguments.js';

/** A key or a value. Text is stored as UTF-8. */
export type Data = string | Uint8Array;

/** All keys with a prefix, or the keys from `from` up to `to`, which is excluded. */
export type Range = { prefix: Data } | { from: Data; to?: Data };

/** One key, or a range. `{ key }` is the explicit form of one key, for a key that ends in `/`. */
export type Keys = Data | Range | { key: Data };

export type Fields = Record<string, Buffer>;

const ESCAPED_BYTE = /([\udc80-\udcff])/u;
const SLASH = 0x2f;

const FORMS = 'use { prefix }, { from, to } or { key }';
const PREFIX = "plain text as a prefix is deprecated: write { prefix: 'app/' } in list, scan, count and mirror";
const ONE_KEY =
  "plain text that ends in '/' means one key in watch, delete and transactions: " +
  "write { prefix: 'app/' } for the keys below it, or { key: 'app/' }";

export function toBytes(data: Data): Buffer {
  if (types.isUint8Array(data)) return Buffer.from(data.buffer, data.byteOffset, data.byteLength);
  if (typeof data !== 'string') {
    throw new TypeError(`keys and values must be a string or a Uint8Array, not ${typeof data}: convert the argument`);
  }
  const parts = data.split(ESCAPED_BYTE);
  return Buffer.concat(parts.map((part, at) => (at % 2 ? Buffer.of(part.charCodeAt(0) & 0xff) : Buffer.from(part))));
}

/** Returns a key in the form of `KeyValue.key`. */
export function toKey(data: Data): string {
  const bytes = toBytes(data);
  if (isUtf8(bytes)) return bytes.toString();
  let key = '';
  for (let at = 0; at < bytes.length;) {
    const length = [1, 2, 3, 4].find(count => isUtf8(bytes.subarray(at, at + count)));
    key += length ? bytes.toString('utf8', at, at + length) : String.fromCharCode(0xdc00 + bytes.readUint8(at));
    at += length ?? 1;
  }
  return key;
}

function isData(keys: Keys): keys is Data {
  return typeof keys !== 'object' || keys === null || types.isUint8Array(keys);
}

export function keyBytes(key: Data): Buffer {
  const bytes = toBytes(key);
  if (bytes.length === 0) throw new TypeError("the key is empty: give a key, or { prefix: '' } for all keys");
  return bytes;
}

/** Returns the parameters or fields that select the keys. Text is one key. */
export function bounds(keys: Keys): Fields {
  if (isData(keys)) {
    const key = keyBytes(keys);
    if (key.at(-1) === SLASH) warnOnce(ONE_KEY, 'DeprecationWarning');
    return { key };
  }
  checkOptions('a range', keys, fieldsOf(keys));
  if ('prefix' in keys) return { prefix: toBytes(keys.prefix) };
  if ('from' in keys) return { from: toBytes(keys.from), ...(keys.to !== undefined && { to: toBytes(keys.to) }) };
  return { key: keyBytes(keys.key) };
}

/** Like `bounds`, but refuses each unknown field: if it was meant as a limit, the delete would remove too much. */
export function boundsOfDelete(keys: Keys): Fields {
  const [name] = isData(keys) ? [] : unknownNames(keys, fieldsOf(keys));
  if (name !== undefined) throw new TypeError(`the range of this delete cannot have '${name}': ${FORMS}`);
  return bounds(keys);
}

/** Like `bounds`, for the calls in which 0.6 took text for a prefix. */
export function below(keys: Keys): Fields {
  if (!isData(keys)) return bounds(keys);
  warnOnce(PREFIX, 'DeprecationWarning');
  return bounds({ prefix: keys });
}

function fieldsOf(keys: object): string[] {
  if ('prefix' in keys) return ['prefix'];
  if ('from' in keys) return ['from', 'to'];
  if ('key' in keys) return ['key'];
  throw new TypeError(`an object with the fields [${Object.keys(keys).join(', ')}] is no range: ${FORMS}`);
}

export function toJson(fields: Fields): Record<string, string> {
  // JSON needs six bytes for a control character.
  const isText = (bytes: Buffer) => isUtf8(bytes) && !/[^\b\t\n\f\r -\uffff]/.test(bytes.toString());
  const entries = Object.entries(fields).map(([name, bytes]): [string, string] =>
    isText(bytes) ? [name, bytes.toString()] : [`${name}_base64`, bytes.toString('base64')],
  );
  return Object.fromEntries(entries);
}

export function fromJson(text: string | undefined, base64 = ''): Buffer {
  return text === undefined ? Buffer.from(base64, 'base64') : Buffer.from(text);
}
