// Keys and values are byte strings: JavaScript strings with one character for each byte. They compare and
// split like the keys of the store, also if they are not UTF-8.

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

const hex = byte => byte.charCodeAt(0).toString(16).padStart(2, '0');
const fromHexPair = digits => String.fromCharCode(parseInt(digits, 16));
const escaped = bytes => bytes.replace(/./gs, byte => `\\x${hex(byte)}`);

export const toArray = bytes => Uint8Array.from(bytes, byte => byte.charCodeAt(0));

export function fromText(text) {
  const array = new TextEncoder().encode(text);
  let bytes = '';
  for (let at = 0; at < array.length; at += 8192) {
    bytes += String.fromCharCode(...array.subarray(at, at + 8192));
  }
  return bytes;
}

/** Decodes UTF-8. Returns null for other bytes. */
export function toText(bytes) {
  if (!/[\x80-\xff]/.test(bytes)) return bytes;
  try {
    return decoder.decode(toArray(bytes));
  } catch {
    return null;
  }
}

/** Is this UTF-8 without control characters, apart from tabs and line breaks? */
export const isText = bytes => !/[\0-\x08\x0b\x0c\x0e-\x1f]/.test(bytes) && toText(bytes) !== null;

/** Has this text carriage returns, and does each line end with CR and LF? */
export const hasCrlf = bytes => bytes.includes('\r') && !/\r(?!\n)|(?<!\r)\n/.test(bytes) && isText(bytes);

/** Reads the field `name` or `name_base64` of a JSON object. Returns null if it has neither. */
export function field(object, name) {
  if (object?.[name] !== undefined) return fromText(object[name]);
  const base64 = object?.[`${name}_base64`];
  return base64 === undefined ? null : atob(base64);
}

/** A joiner that changes the look of its neighbours: in an emoji, or in a script with joined letters. */
const VISIBLE_JOINER = new RegExp([
  /(?<=\p{Extended_Pictographic}[\p{Emoji_Modifier}\ufe0f]?)\u200d(?=\p{Extended_Pictographic})/u,
  /(?<=\p{Script_Extensions=Arabic})\u200c(?=\p{Script_Extensions=Arabic})/u,
  /(?<=[\u0900-\u0dff])(?<=\p{Mn})[\u200c\u200d]/u,
].map(part => part.source).join('|'), 'u');
const INVISIBLE = new RegExp(String.raw`(?![\n\t]|${VISIBLE_JOINER.source})[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]`, 'gu');

/** Text for reading. Invalid UTF-8, invisible characters and changes of direction appear as `\xNN`. */
export function readable(bytes) {
  const sequence = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g;
  const text = toText(bytes) ?? bytes.replace(sequence, part => toText(part) ?? escaped(part));
  return text.replace(INVISIBLE, character => escaped(fromText(character)));
}

/** A key as one line. `parseKey` reverses it, so different keys have different text. */
export const showKey = key => readable(key.replaceAll('\\', '\\\\')).replace(/[\n\t]|^ | $/g, escaped);

export const parseKey = text =>
  fromText(text).replace(/\\\\|\\x([0-9a-fA-F]{2})/g, (_, digits) => (digits ? fromHexPair(digits) : '\\'));

export const toHex = bytes => bytes.replace(/./gs, byte => `${hex(byte)} `).trimEnd();

export function fromHex(text) {
  const digits = text.replace(/\s/g, '');
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) {
    throw new Error('The value is not hexadecimal. Use two digits for each byte, such as 00 ff.');
  }
  return digits.replace(/../g, fromHexPair);
}

/** Builds a query from byte strings, numbers and flags. Parameters without a value are left out. */
export function toQuery(parameters) {
  const encode = value => String(value).replace(/[^\w./-]/g, byte => `%${hex(byte)}`);
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined && value !== null);
  return given.map(([name, value], at) => `${at ? '&' : '?'}${name}=${encode(value)}`).join('');
}

export function fromQuery(query) {
  const decode = value => value.replace(/%([0-9a-f]{2})/gi, (_, digits) => fromHexPair(digits));
  const pairs = [...query.matchAll(/(\w+)=([^&]*)/g)];
  return Object.fromEntries(pairs.map(([, name, value]) => [name, decode(value)]));
}

/** The first key after all keys with this prefix. Returns null if there is none. */
export function prefixEnd(prefix) {
  const start = prefix.replace(/\xff+$/, '');
  return start ? start.slice(0, -1) + String.fromCharCode(start.charCodeAt(start.length - 1) + 1) : null;
}

/** The part of a key up to and including its last slash. */
export const folderOf = key => key.slice(0, key.lastIndexOf('/') + 1);
