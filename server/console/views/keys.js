// The tree of keys, one level at a time, by name or by size, or the result of a search, beside the selected key.

import { account, may, ranges } from '../account.js';
import { collect, usage } from '../api.js';
import { field, folderOf, fromText, parseKey, prefixEnd, showKey } from '../bytes.js';
import { button, empty, fill, form, go, h, href, input, keyText, load, prose, title } from '../dom.js';
import { count, size } from '../format.js';
import { keysWith } from '../search.js';
import { createKey } from './editor.js';
import { deleteFolder, exportFolder } from './folder.js';
import { keyPanel } from './key.js';

const PAGE_ENTRIES = 100;
/** In the order of names, this many of the largest entries get their sizes, if the count ends in time. */
const SIZED_ENTRIES = 1000;
const SIZES_PATIENCE_MS = 2000;

const total = ({ keys, bytes }) => `${count(keys, 'key')} · ${size(bytes)}`;
const sizeOf = entry => (entry.folder ? total(entry) : size(entry.bytes));

/**
 * Lists the keys and folders that begin with `prefix`, starting at `from`. Each request starts after the last
 * entry, which skips the content of folders. Therefore the cost does not depend on the number of keys.
 */
async function listLevel(prefix, from, signal) {
  const entries = [];
  const to = prefixEnd(prefix);
  while (from !== to && entries.length <= PAGE_ENTRIES && !signal.aborted) {
    const { kvs, cursor } = await collect('v1/kv', 'kvs', { from, to, limit: PAGE_ENTRIES + 1, keys_only: true });
    for (const key of kvs.map(record => field(record, 'key'))) {
      const end = key.indexOf('/', prefix.length) + 1;
      const path = end ? key.slice(0, end) : key;
      if (entries.at(-1)?.path !== path) entries.push({ path, isFolder: end > 0 });
      from = end ? prefixEnd(path) : `${path}\0`;
    }
    if (!cursor) break;
  }
  return { entries: entries.slice(0, PAGE_ENTRIES), next: entries[PAGE_ENTRIES]?.path };
}

async function largestOfLevel(prefix, signal) {
  const found = await usage({ prefix, limit: PAGE_ENTRIES }, signal);
  return { entries: found.entries.map(entry => ({ path: field(entry, 'key'), isFolder: entry.folder })), found };
}

/** The readable prefixes and single keys within a prefix that the user cannot list. */
function permittedLevel(prefix) {
  const folders = account.read.map(path => ({ path: fromText(path), isFolder: true }));
  const keys = ranges('read').filter(({ from, to }) => to === `${from}\0`).map(({ from }) => ({ path: from }));
  const entries = [...folders, ...keys].filter(({ path }) => path.startsWith(prefix));
  return may('read', prefix) || !entries.length ? null : { entries };
}

/** Does the tree show anything for this text, or an error? */
async function isPrefix(text) {
  if (!may('read', text)) return permittedLevel(text) !== null;
  const first = { prefix: text, limit: 1, keys_only: true };
  return collect('v1/kv', 'kvs', first).then(({ kvs }) => kvs.length > 0, () => true);
}

function breadcrumbs(prefix, order) {
  const folders = [...folderOf(prefix).matchAll(/[^/]*\//g)].map(({ 0: name, index }) => [
    h('span', { 'aria-hidden': 'true' }, '›'),
    h('a', { href: href('keys', { prefix: prefix.slice(0, index) + name, order }) }, keyText(name)),
  ]);
  return h('nav', { 'aria-label': 'Path' }, h('a', { href: href('keys', { order }) }, 'All keys'), folders);
}

function moveFocus(event) {
  const item = event.target.closest('li');
  const next = { ArrowDown: item?.nextSibling, ArrowUp: item?.previousSibling }[event.key];
  if (!next) return;
  event.preventDefault();
  next.firstChild.focus();
}

export function keysView({ prefix = '', word, from, key, order }, signal) {
  const isBySize = order === 'size';
  const summary = h('p.hint.total');
  const sizes = new Map();
  const detail = h('div.stack', h('div.card', empty('Select a key to see its value and its history.')));
  let selection;
  function show(selected) {
    selection?.abort();
    selection = new AbortController();
    fill(detail, keyPanel(selected, AbortSignal.any([signal, selection.signal])));
  }

  /** Selects a key without reloading the list, which keeps its position. */
  function choose(event, path) {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    list.querySelector('[aria-current]')?.removeAttribute('aria-current');
    event.currentTarget.ariaCurrent = 'true';
    history.pushState(null, '', event.currentTarget.href);
    show(path);
    detail.querySelector('h2').focus();
  }

  function entry({ path, isFolder }) {
    const name = keyText(path.slice(folderOf(prefix).length) || path);
    sizes.set(path, h('span.hint'));
    if (isFolder) return h('li', h('a.folder', { href: href('keys', { prefix: path, order }) }, name), sizes.get(path));
    const target = href('keys', { prefix, word, from, order, key: path });
    const onclick = event => choose(event, path);
    return h('li', h('a', { href: target, onclick, 'aria-current': path === key && 'true' }, name), sizes.get(path));
  }

  function showSizes(found) {
    if (!found) return fill(summary, 'The count takes longer. Order by size to see it.');
    for (const each of found.entries) fill(sizes.get(field(each, 'key')) ?? h('span'), sizeOf(each));
    const isCut = isBySize && found.entry_count > found.entries.length;
    fill(summary, total(found),
      isCut && `; the largest ${PAGE_ENTRIES} of ${count(found.entry_count, 'entry', 'entries')}`);
  }

  function read() {
    if (word) return keysWith(word, from ?? '', PAGE_ENTRIES, signal);
    return permittedLevel(prefix) ?? (isBySize ? largestOfLevel(prefix, signal) : listLevel(prefix, from ?? prefix, signal));
  }

  const list = load(h('div.stack'), async () => {
    const { entries, next, found } = await read();
    if (!entries.length && !next) {
      return empty(word ? 'No key contains this text.' : prefix ? 'No key has this prefix.' : 'The store is empty.');
    }
    const items = entries.map(entry);
    if (found) showSizes(found);
    else if (!word && may('read', prefix)) {
      usage({ prefix, limit: SIZED_ENTRIES }, signal, SIZES_PATIENCE_MS)
        .then(showSizes, error => fill(summary, 'No sizes: ', prose(error.message)));
    }
    return [
      h('ul', { 'aria-label': 'Keys', onkeydown: moveFocus }, items),
      h('div.buttons',
        from && h('a.button', { href: href('keys', { prefix, word }) }, 'First page'),
        next && h('a.button', { href: href('keys', { prefix, word, from: next }) },
          word && entries.length < PAGE_ENTRIES ? 'Search on' : 'Next page')),
    ];
  });

  const text = input({ value: showKey(word ?? prefix), placeholder: 'Prefix or word', 'aria-label': 'Prefix or word' });
  async function find() {
    const typed = parseKey(text.value);
    const target = typed && !(await isPrefix(typed)) ? { word: typed } : { prefix: typed, order };
    if (!signal.aborted) go(href('keys', target));
  }
  const search = form(find, h('div.fields', h('div.field', text), h('button', 'Search'),
    button('Anywhere', () => go(href('keys', { word: parseKey(text.value) })), { label: 'Find anywhere in keys' })));
  const orderButton = (name, wanted) => h('button', {
    type: 'button',
    'aria-pressed': String(isBySize === (wanted === 'size')),
    onclick: () => go(href('keys', { prefix, order: wanted })),
  }, name);
  const tools = !word && may('read', prefix) && h('div.bar',
    h('div.switch', { role: 'group', 'aria-label': 'Order' }, orderButton('Name'), orderButton('Size', 'size')),
    button('Export', () => exportFolder(prefix), { kind: 'quiet', label: 'Export folder' }),
    prefix !== '' && may('write', prefix) &&
      button('Delete', () => deleteFolder(prefix), { kind: 'quiet', label: 'Delete folder' }));
  if (key) show(key);
  return [
    title('Keys',
      h('a.button', { href: href('changes', { prefix }) }, 'Recent changes'),
      h('a.button', { href: href('live', { prefix }) }, 'Watch'),
      account.write_ranges.length > 0 && button('New key', () => createKey(folderOf(prefix)), { kind: 'primary' })),
    h('div.split', h('div.card.padded.tree', search, breadcrumbs(prefix, order), tools, list, summary), detail),
  ];
}
