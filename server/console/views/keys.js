// The tree of keys, one level and one page at a time, beside the selected key.

import { account, may } from '../account.js';
import { collect } from '../api.js';
import { field, folderOf, fromText, parseKey, prefixEnd, showKey } from '../bytes.js';
import { button, empty, fill, form, go, h, href, input, keyText, load, title } from '../dom.js';
import { createKey } from './editor.js';
import { keyPanel } from './key.js';

const PAGE_ENTRIES = 100;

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

/** The readable prefixes within one that the user cannot list. */
function permittedLevel(prefix) {
  const paths = account.read.map(fromText).filter(path => path.startsWith(prefix));
  if (may('read', prefix) || !paths.length) return null;
  return { entries: paths.map(path => ({ path, isFolder: true })) };
}

function breadcrumbs(prefix) {
  const folders = [...folderOf(prefix).matchAll(/[^/]*\//g)].map(({ 0: name, index }) => [
    h('span', { 'aria-hidden': 'true' }, '›'),
    h('a', { href: href('keys', { prefix: prefix.slice(0, index) + name }) }, keyText(name)),
  ]);
  return h('nav', { 'aria-label': 'Path' }, h('a', { href: href('keys') }, 'All keys'), folders);
}

function moveFocus(event) {
  const item = event.target.closest('li');
  const next = { ArrowDown: item?.nextSibling, ArrowUp: item?.previousSibling }[event.key];
  if (!next) return;
  event.preventDefault();
  next.firstChild.focus();
}

export function keysView({ prefix = '', from, key }, signal) {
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
    if (isFolder) return h('li', h('a.folder', { href: href('keys', { prefix: path }) }, name));
    const target = href('keys', { prefix, from, key: path });
    const onclick = event => choose(event, path);
    return h('li', h('a', { href: target, onclick, 'aria-current': path === key && 'true' }, name));
  }

  const list = load(h('div.stack'), async () => {
    const { entries, next } = permittedLevel(prefix) ?? (await listLevel(prefix, from ?? prefix, signal));
    if (!entries.length) return empty(prefix ? 'No key has this prefix.' : 'The store is empty.');
    return [
      h('ul', { 'aria-label': 'Keys', onkeydown: moveFocus }, entries.map(entry)),
      h('div.buttons',
        from && h('a.button', { href: href('keys', { prefix }) }, 'First page'),
        next && h('a.button', { href: href('keys', { prefix, from: next }) }, 'Next page')),
    ];
  });

  const text = input({ value: showKey(prefix), placeholder: 'Prefix', 'aria-label': 'Prefix' });
  const search = form(() => go(href('keys', { prefix: parseKey(text.value) })),
    h('div.fields', h('div.field', text), h('button', 'Search')));
  if (key) show(key);
  return [
    title('Keys',
      h('a.button', { href: href('changes', { prefix }) }, 'Recent changes'),
      h('a.button', { href: href('live', { prefix }) }, 'Watch'),
      (account.admin || account.write.length > 0) &&
        button('New key', () => createKey(folderOf(prefix)), { kind: 'primary' })),
    h('div.split', h('div.card.padded.tree', search, breadcrumbs(prefix), list), detail),
  ];
}
