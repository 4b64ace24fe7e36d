// Keys, values and ranges, and their form in requests and answers.

import { isUtf8 } from 'node:buffer';
import { inspect, types } from 'node:util';

import { checkOptions } from './arguments.js';

/** A key or a value. Text is stored as UTF-8. */
export type Data = string | Uint8Array;

/** All keys with a prefix, or the keys from `from` up to `to`, which is excluded. */
export type Range = { prefix: Data } | { from: Data; to?: Data };

/** One key, or a range. `{ key }` is the explicit form of one key, for a key that ends in `/`. */
export type Keys = Data | Range | { key: Data };

export type Fields = Record<string, Buffer>;

const ESCAPED_BYTE = /([\udc80-\udcff])/u;
const SLASH = 0x2f;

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

/** Returns the parameters or fields that select the keys. Text is one key, unless it looks like a prefix. */
export function bounds(keys: Keys): Fields {
  if (isData(keys)) {
    const key = keyBytes(keys);
    if (key.at(-1) === SLASH) throw ambiguous(key);
    return { key };
  }
  checkOptions('a range', keys, fieldsOf(keys));
  if ('prefix' in keys) return { prefix: toBytes(keys.prefix) };
  if ('from' in keys) return { from: toBytes(keys.from), ...(keys.to !== undefined && { to: toBytes(keys.to) }) };
  return { key: keyBytes(keys.key) };
}

/** Like `bounds`, for the calls that read a range. */
export function rangeOf(keys: Keys): Fields {
  if (isData(keys)) throw ambiguous(keys);
  return bounds(keys);
}

function ambiguous(text: Data): TypeError {
  const key = inspect(toKey(text));
  const forms = `{ prefix: ${key} } for all keys that begin with it, or { key: ${key} } for one key`;
  return new TypeError(`${key} is ambiguous: write ${forms}`);
}

/** Refuses to change a range with an empty start, which is what an unset variable leaves behind. */
export function checkStart({ prefix, from }: Fields, all: boolean | undefined): void {
  if ((prefix ?? from)?.length !== 0 || all === true) return;
  throw new TypeError(
    'the prefix or the start of the range is empty, which selects all keys, or all up to the end of the range; ' +
      'nothing was changed. If you mean that, pass the option { all: true }',
  );
}

/** Like `bounds`, for a delete. */
export function boundsOfDelete(keys: Keys, all: boolean | undefined): Fields {
  const fields = bounds(keys);
  if (fields.from && !fields.to && Object.hasOwn(keys as object, 'to')) {
    throw new TypeError("'to' is undefined, so the delete would have no end: give a key, or leave it out");
  }
  checkStart(fields, all);
  const { prefix, ...rest } = fields;
  // No key is empty, so these are the same keys. Unlike the field `all`, this form is also known to nodes of 0.8.
  return (prefix ?? rest.from)?.length === 0 ? { ...rest, from: Buffer.of(0) } : fields;
}

function fieldsOf(keys: object): string[] {
  if ('prefix' in keys) return ['prefix'];
  if ('from' in keys) return ['from', 'to'];
  if ('key' in keys) return ['key'];
  const names = Object.keys(keys).join(', ');
  throw new TypeError(`an object with the fields [${names}] is no range: use { prefix }, { from, to } or { key }`);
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
