// Shows values as text, JSON or hexadecimal digits, and the difference between two values.

import { fromText, hasCrlf, isText, readable, toArray, toHex, toText } from './bytes.js';
import { diffLines } from './diff.js';
import { button, download, fill, h, moreButton } from './dom.js';
import { count, size } from './format.js';

// Limits of the displayed part. The layout of a whole value of 2 MiB would take seconds.
const MAX_SHOWN_BYTES = 64 * 1024;
const MAX_DIFF_LINES = 200;
const MAX_INDENT = 16;

/** A part of a long line. It does not end within a character of UTF-8. */
const LINE_PIECE = /.{1,500}[\x80-\xbf]{0,3}/gs;

const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/gs;

export const excerpt = (bytes, limit = 120) => readable(bytes.slice(0, limit)) + (bytes.length > limit ? '…' : '');

export function isJson(bytes) {
  try {
    JSON.parse(toText(bytes) ?? '');
    return true;
  } catch {
    return false;
  }
}

/** Position of the first token of a text that JSON does not allow there. Browsers name it only for some errors. */
export function jsonErrorAt(text) {
  const closers = [];
  let [expected, previous] = ['value', ''];
  for (const { 0: token, index } of text.matchAll(/"(?:[^"\\]|\\.)*"?|[{}[\],:]|[^ \t\r\n"{}[\],:]+/gs)) {
    const isScalar = !'{}[],:'.includes(token) && isJson(fromText(token));
    if (token === closers.at(-1) && (expected === ',' || previous === '{' || previous === '[')) {
      closers.pop();
      expected = ',';
    } else if (expected === 'value' && (token === '{' || token === '[')) {
      closers.push(token === '{' ? '}' : ']');
      expected = token === '{' ? 'name' : 'value';
    } else if (expected === 'value' && isScalar) expected = ',';
    else if (expected === 'name' && isScalar && token[0] === '"') expected = ':';
    else if (expected === ':' && token === ':') expected = 'value';
    else if (expected === ',' && token === ',' && closers.length) expected = closers.at(-1) === '}' ? 'name' : 'value';
    else return index;
    previous = token;
  }
  return text.length;
}

/** Is this a JSON object or array? */
export const isDocument = bytes => /^\s*[{[]/.test(bytes) && isJson(bytes);

/** The tokens of JSON with indentation between them. `JSON.stringify` would round numbers and reorder fields. */
function indented(bytes) {
  let depth = 0;
  const newline = change => `\n${'  '.repeat(Math.min(MAX_INDENT, (depth += change)))}`;
  return (bytes.match(JSON_TOKEN) ?? []).flatMap(token => {
    if (token === '{' || token === '[') return [token, newline(1)];
    if (token === '}' || token === ']') return [newline(-1), token];
    if (token === ',') return [token, newline(0)];
    return token === ':' ? ': ' : token;
  });
}

function highlighted(bytes) {
  const fragment = new DocumentFragment();
  indented(bytes).forEach((token, at, tokens) => {
    if (token[0] === '"') fragment.append(h(tokens[at + 1] === ': ' ? 'span.name' : 'span.string', readable(token)));
    else fragment.append(/^[\w-]/.test(token) ? h('span.literal', token) : token);
  });
  return fragment;
}

function hexLines(bytes) {
  return (bytes.match(/.{1,16}/gs) ?? []).map((part, at) =>
    `${(at * 16).toString(16).padStart(6, '0')}  ${toHex(part).padEnd(47)}  ${part.replace(/[^ -~]/g, '.')}`);
}

const save = bytes => download(new Blob([toArray(bytes)], { type: 'application/octet-stream' }), 'value.bin');

/** `choice` keeps the selected format for the next value of the same key. */
export function valueView(bytes, choice) {
  const isWhole = bytes.length <= MAX_SHOWN_BYTES;
  const text = hasCrlf(bytes) ? part => readable(part.replaceAll('\r', '')) : readable;
  const formats = { Text: text, JSON: highlighted, Hex: part => hexLines(part).join('\n') };
  if (!isWhole || !isJson(bytes)) delete formats.JSON;
  const output = h('pre.value', { tabindex: 0, role: 'group', 'aria-label': 'Stored value' });
  const buttons = Object.keys(formats).map(format => button(format, () => show((choice.format = format))));
  function show(format) {
    for (const each of buttons) each.ariaPressed = each.textContent === format;
    fill(output, formats[format](bytes.slice(0, MAX_SHOWN_BYTES)));
  }
  if (choice.format in formats) show(choice.format);
  else if (formats.JSON && isDocument(bytes)) show('JSON');
  else show(isText(bytes) ? 'Text' : 'Hex');
  return [
    h('div.bar', h('div.switch', { role: 'group', 'aria-label': 'Format' }, buttons),
      button('Download', () => save(bytes), { kind: 'quiet' })),
    output,
    !isWhole && h('p.hint', `The first ${size(MAX_SHOWN_BYTES)} of ${size(bytes.length)} are shown.`),
  ];
}

/** Chooses the form in which two values are compared. */
function splitter(values) {
  if (!values.every(isText)) return hexLines;
  const asJson = bytes => indented(bytes).join('');
  const areDocuments = values.every(bytes => bytes.length <= MAX_SHOWN_BYTES && isDocument(bytes));
  // Indentation would hide a change of white space only.
  if (areDocuments && new Set(values.map(asJson)).size === values.length) return bytes => asJson(bytes).split('\n');
  // A change of the line ends stays visible.
  const lineEnd = values.every(hasCrlf) ? '\r\n' : '\n';
  return bytes => bytes.split(lineEnd);
}

/** The difference between two values. Null stands for a missing key. Large values are compared on request. */
export function diffView(before, after) {
  if (before === after) return h('p.hint', 'The value is the same.');
  const largest = Math.max(before?.length ?? 0, after?.length ?? 0);
  if (largest <= MAX_SHOWN_BYTES) return comparison(before, after);
  return moreButton(`Compare ${size(largest)}`, async () => comparison(before, after));
}

/** Splits a long line, so that a change in it is shown with only its surroundings. A line feed marks a split. */
function pieces(line) {
  const parts = line.match(LINE_PIECE) ?? [''];
  return parts.map((part, at) => (at < parts.length - 1 ? `${part}\n` : part));
}

function linePages(lines) {
  const tags = { removed: 'del', added: 'ins', same: 'span', skipped: 'span.hint' };
  const rest = lines.slice(MAX_DIFF_LINES);
  return [
    h('pre.diff', lines.slice(0, MAX_DIFF_LINES).map(({ kind, text }) =>
      h(tags[kind], kind === 'skipped' ? text : readable(text).replace(/\n$/, '…')))),
    rest.length > 0 && moreButton(`and ${count(rest.length, 'more line')}`, async () => linePages(rest)),
  ];
}

function comparison(before, after) {
  const split = splitter([before, after].filter(bytes => bytes !== null));
  return linePages(diffLines(...[before, after].map(bytes => (bytes === null ? [] : split(bytes).flatMap(pieces)))));
}
