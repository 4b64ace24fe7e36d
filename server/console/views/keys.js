// The tree of keys, one level at a time, by name or by size, or the result of a search, beside the selected key.

import { account, homePrefix, may, readableSpans } from '../account.js';
import { collect, usage } from '../api.js';
import { field, folderOf, parseKey, prefixEnd, showKey } from '../bytes.js';
import { button, empty, fill, form, go, h, href, input, keyText, prose, title, update } from '../dom.js';
import { costly, follow } from '../follow.js';
import { count, size } from '../format.js';
import { poll } from '../poll.js';
import { keysWith } from '../search.js';
import { createKey } from './editor.js';
import { deleteFolder, exportFolder } from './folder.js';
import { keyPanel } from './key.js';
import { checkReadable, scopeHint } from './scope.js';

const PAGE_ENTRIES = 100;
/** In the order of names, this many of the largest entries get their sizes, if the count ends in time. */
const SIZED_ENTRIES = 1000;
const SIZES_PATIENCE_MS = 2000;

const total = ({ keys, bytes }) => `${count(keys, 'key')} · ${size(bytes)}`;
const sizeOf = entry => (entry.folder ? total(entry) : size(entry.bytes));

/**
 * Lists the readable keys and folders that begin with `prefix`, starting at `from`. Each request starts after the last
 * entry, which skips the content of folders. Therefore the cost does not depend on the number of keys.
 */
async function listLevel(prefix, from, signal) {
  const entries = [];
  for (const { from: first, to } of readableSpans(prefix)) {
    if (from < first) from = first;
    while ((to === null || from < to) && entries.length <= PAGE_ENTRIES && !signal.aborted) {
      const { kvs, cursor } = await collect('v1/kv', 'kvs', { from, to, limit: PAGE_ENTRIES + 1, keys_only: true });
      for (const key of kvs.map(record => field(record, 'key'))) {
        const end = key.indexOf('/', prefix.length) + 1;
        const path = end ? key.slice(0, end) : key;
        if (entries.at(-1)?.path !== path) entries.push({ path, isFolder: end > 0 });
        from = end ? prefixEnd(path) : `${path}\0`;
      }
      if (!cursor) break;
    }
  }
  return { entries: entries.slice(0, PAGE_ENTRIES), next: entries[PAGE_ENTRIES]?.path };
}

async function largestOfLevel(prefix, signal) {
  const found = await usage({ prefix, limit: PAGE_ENTRIES }, signal);
  return { entries: found.entries.map(entry => ({ path: field(entry, 'key'), isFolder: entry.folder })), found };
}

/** Does the tree show anything for this text, or an error? */
async function isPrefix(text) {
  for (const span of readableSpans(text)) {
    const first = { ...span, limit: 1, keys_only: true };
    if (await collect('v1/kv', 'kvs', first).then(({ kvs }) => kvs.length > 0, () => true)) return true;
  }
  return false;
}

function breadcrumbs(prefix, order) {
  const folders = [...folderOf(prefix).matchAll(/[^/]*\//g)].map(({ 0: name, index }) => [
    h('span', { 'aria-hidden': 'true' }, '›'),
    h('a', { href: href('keys', { prefix: prefix.slice(0, index) + name, order }) }, keyText(name)),
  ]);
  return h('nav', { 'aria-label': 'Path' }, h('a', { href: href('keys', { prefix: '', order }) }, 'All keys'), folders);
}

function moveFocus(event) {
  const item = event.target.closest('li');
  const next = { ArrowDown: item?.nextSibling, ArrowUp: item?.previousSibling }[event.key];
  if (!next) return;
  event.preventDefault();
  next.firstChild.focus();
}

function summary(sizes, isBySize) {
  if (sizes === null) return 'The count takes longer. Order by size to see it.';
  if (sizes instanceof Error) return ['No sizes: ', prose(sizes.message)];
  const isCut = isBySize && sizes.entry_count > sizes.entries.length;
  return [total(sizes), isCut && `; the largest ${PAGE_ENTRIES} of ${count(sizes.entry_count, 'entry', 'entries')}`];
}

function nothingFound({ prefix, word }) {
  const keys = may('read', word ? '' : prefix) ? 'No key' : 'No key that you may read';
  if (word) return `${keys} contains this text.`;
  return prefix ? `${keys} has this prefix.` : may('read', '') ? 'The store is empty.' : `${keys} exists.`;
}

/** The entries of a level or a search. `place.key` is the selected key, and `choose` selects another. */
function entryList(place, choose, signal) {
  const { prefix, word, from, order } = place;
  const isBySize = order === 'size' && may('read', prefix);
  const list = h('div.stack', empty('Loading…'));
  const read = costly(() => {
    if (word) return keysWith(word, from ?? '', PAGE_ENTRIES, signal);
    checkReadable(prefix);
    return isBySize ? largestOfLevel(prefix, signal) : listLevel(prefix, from ?? prefix, signal);
  });
  let level, counted;

  function entry({ path, isFolder }, size) {
    const name = keyText(path.slice(folderOf(prefix).length) || path);
    const link = isFolder ? h('a.folder', { href: href('keys', { prefix: path, order }) }, name) : h('a', {
      href: href('keys', { ...place, key: path }),
      onclick: event => choose(event, path),
      'aria-current': path === place.key && 'true',
    }, name);
    return h('li', link, h('span.hint', size && sizeOf(size)));
  }

  function draw() {
    const { entries, next, found: sizes = counted } = level;
    if (!entries.length && !next) return empty(nothingFound(place));
    const byPath = new Map(sizes?.entries?.map(each => [field(each, 'key'), each]));
    return [
      h('ul', { 'aria-label': 'Keys', onkeydown: moveFocus }, entries.map(each => entry(each, byPath.get(each.path)))),
      h('div.buttons',
        from && h('a.button', { href: href('keys', { prefix, word }) }, 'First page'),
        next && h('a.button', { href: href('keys', { prefix, word, from: next }) },
          word && entries.length < PAGE_ENTRIES ? 'Search on' : 'Next page')),
      sizes !== undefined && h('p.hint.total', summary(sizes, isBySize)),
    ];
  }

  if (!word && !isBySize && may('read', prefix)) {
    const measure = costly(() => usage({ prefix, limit: SIZED_ENTRIES }, signal, SIZES_PATIENCE_MS));
    poll(signal, async () => {
      // A count that was given up would only be given up again.
      if (counted !== null) counted = await measure().catch(error => error);
      if (level && list.hasChildNodes()) update(list, draw());
    });
  }
  return follow(signal, async () => {
    level = await read();
    return draw();
  }, list);
}

export function keysView({ word, prefix = word ? '' : homePrefix(), from, key, order }, signal) {
  const isBySize = order === 'size';
  const place = { prefix, word, from, order, key };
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
    event.currentTarget.closest('ul').querySelector('[aria-current]')?.removeAttribute('aria-current');
    event.currentTarget.ariaCurrent = 'true';
    history.pushState(null, '', event.currentTarget.href);
    show((place.key = path));
    detail.querySelector('h2').focus();
  }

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
    h('div.split', h('div.card.padded.tree', search, breadcrumbs(prefix, order), tools,
      entryList(place, choose, signal), scopeHint(prefix)), detail),
  ];
}
