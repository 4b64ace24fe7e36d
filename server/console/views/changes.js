// The difference between a past state of a prefix and its current one, with undo.

import { firstPrefix, may } from '../account.js';
import { collect, get } from '../api.js';
import { field, fromText, parseKey, readable, showKey } from '../bytes.js';
import { button, empty, form, go, h, href, input, keyLink, labelled, load, moreButton, title } from '../dom.js';
import { diffView } from '../value.js';
import { changeBadge, origin } from './history.js';
import { undo } from './undo.js';

const PAGE_KEYS = 25;
/** The oldest revision can be trimmed at any moment. */
const OLDEST_ATTEMPTS = 3;

function item(difference) {
  const { before, change } = difference;
  return h('article.change',
    h('div.buttons', keyLink(field(difference, 'key')), changeBadge({ deleted: change.deleted, created: !before }),
      h('span.hint', `revision ${change.revision}`), origin(change)),
    diffView(field(before, 'value'), field(change, 'value')));
}

function items(range, { differences, cursor }) {
  const next = async () => items(range, await collect('v1/diff', 'differences', { ...range, cursor }));
  return [differences.map(item), cursor && moreButton('More keys', next)];
}

/** The two revisions to compare. `isCut`: the time is longer than history, so the older one is the oldest. */
async function revisions(prefix, since) {
  const isRevision = /^\d+$/.test(since);
  let start = isRevision ? { from_revision: since } : { ago: since };
  for (let attempt = 0; ; attempt++) {
    try {
      return { ...(await get('v1/diff', { prefix, ...start, limit: 1 })), isCut: attempt > 0 };
    } catch (error) {
      if (isRevision || error.code !== 'compacted' || attempt === OLDEST_ATTEMPTS) throw error;
    }
    // The history of any key names the oldest revision, and the user may read the first of the prefix.
    start = { from_revision: (await get('v1/history', { key: prefix || '\0', limit: 1 })).oldest_revision };
  }
}

async function compare(prefix, since) {
  // All pages and the undo must refer to the same two revisions.
  const { from_revision, to_revision, isCut } = await revisions(prefix, since);
  const notice = isCut && h('div.notice.info',
    `History does not reach back ${since}. The comparison starts at the oldest revision, ${from_revision}.` +
    (from_revision === 1 ? ' The store was empty then, so an undo deletes all of these keys.' : ''));
  const range = { prefix, from_revision, to_revision, limit: PAGE_KEYS };
  const page = await collect('v1/diff', 'differences', range);
  if (!page.differences.length) return [notice, empty(`No key differs from revision ${from_revision}.`)];
  const request = { prefix_base64: btoa(prefix), to_revision: from_revision, until_revision: to_revision };
  return [
    notice,
    h('div.bar', h('h2', `From revision ${from_revision} to ${to_revision}`),
      may('write', prefix) && button('Undo all', () => undo(`Return to revision ${from_revision}`, request))),
    items(range, page),
  ];
}

export function changesView({ prefix = firstPrefix(), since = '10m' }) {
  const text = input({ value: showKey(prefix), placeholder: 'All keys' });
  const start = input({ value: readable(since), required: true });
  return [
    title('Changes'),
    form(() => go(href('changes', { prefix: parseKey(text.value), since: fromText(start.value.trim()) })),
      h('div.fields', labelled('Prefix', text), labelled('Since (30s, 10m, 1h, or a revision)', start),
        h('button.primary', 'Compare'))),
    load(h('div.card.padded'), () => compare(prefix, since)),
  ];
}
