// Keys, values and ranges, and their form in requests and answers.

import { isUtf8 } from 'node:buffer';

/** A key or a value. Text is stored as UTF-8. */
export type Data = string | Uint8Array;

/** All keys with a prefix, or the keys from `from` up to `to`, which is excluded. */
export type Range = { prefix: Data } | { from: Data; to?: Data };

/** One key, or a range. */
export type Keys = Data | Range;

export type Fields = Record<string, Buffer>;

const ESCAPED_BYTE = /([\udc80-\udcff])/u;

export function toBytes(data: Data): Buffer {
  if (data instanceof Uint8Array) return Buffer.from(data.buffer, data.byteOffset, data.byteLength);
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

function isRange(keys: Keys): keys is Range {
  return typeof keys === 'object' && keys !== null && !(keys instanceof Uint8Array);
}

export function keyBytes(key: Data): Buffer {
  const bytes = toBytes(key);
  if (bytes.length === 0) throw new TypeError("the key is empty: give a key, or { prefix: '' } for all keys");
  return bytes;
}

/** Returns the parameters or fields that select the keys. */
export function bounds(keys: Keys): Fields {
  if (!isRange(keys)) return { key: keyBytes(keys) };
  if ('prefix' in keys) return { prefix: toBytes(keys.prefix) };
  return { from: toBytes(keys.from), ...(keys.to !== undefined && { to: toBytes(keys.to) }) };
}

/** Like `bounds`, for calls in which text is a prefix. */
export function below(prefix: Keys): Fields {
  return bounds(isRange(prefix) ? prefix : { prefix });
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
