// The history of one key: each change with its difference to the previous value.

import { mayKey } from '../account.js';
import { collect, send } from '../api.js';
import { field, fromText, showKey } from '../bytes.js';
import { badge, button, h, moreButton } from '../dom.js';
import { duration, time } from '../format.js';
import { diffView, excerpt } from '../value.js';
import { undo } from './undo.js';

const PAGE_CHANGES = 10;

export function changeBadge({ deleted, created }) {
  if (deleted) return badge('deleted', 'bad');
  return created ? badge('created', 'good') : badge('changed', 'info');
}

/**
 * Time, author and lifetime of a change, as far as they are known.
 * @param {{ time?: string, author?: string, lease?: string, remaining_seconds?: number }} change
 */
export function origin({ time: at, author, lease, remaining_seconds: left }) {
  const ttl = left !== undefined && `time to live: ${left ? `${duration(left)} left` : 'passed'}`;
  const parts = [at && time(at), author && `by ${showKey(fromText(author))}`, lease && `lease ${lease}`, ttl];
  return h('span.hint', parts.filter(Boolean).join(' · '));
}

function difference(change, previous) {
  const value = field(change, 'value');
  if (previous || change.version === 1) return diffView(field(previous, 'value'), value);
  return [
    value !== null && h('pre.diff', h('span', excerpt(value, 2000))),
    h('p.hint', 'The previous value is older than the history.'),
  ];
}

/** "Undo" for the write that has last changed the key, and "Restore" for earlier values. */
function action(key, change, previous, { latest, undoable, oldest }) {
  const isUndo = change.revision === undoable;
  const to = isUndo ? change.revision - 1 : Math.max(change.revision, oldest);
  if (!mayKey('write', key) || to < oldest || change.revision > undoable || (!isUndo && change.deleted)) return null;
  const text = isUndo ? 'Undo' : 'Restore';
  const heading = `${text} revision ${change.revision}`;
  const target = isUndo ? previous : change;
  const request = { key_base64: btoa(key), to_revision: to, until_revision: isUndo ? undoable : latest.revision };
  const open = () => undo(heading, request, { preview: target && diffView(field(latest, 'value'), field(target, 'value')) });
  return button(text, open, { kind: 'quiet', label: heading });
}

/** The revision that `kvctl undo KEY` takes back, or 0. It passes over repeated writes and an expiry. */
async function undoableRevision(key) {
  try {
    return mayKey('write', key) ? (await send('POST', 'v1/undo', { key_base64: btoa(key) })).until_revision : 0;
  } catch (error) {
    if (error.code === 'key_not_found') return 0;
    throw error;
  }
}

/** The revision of the latest change of a key, or 0. */
export async function lastChange(key) {
  const { changes } = await collect('v1/history', 'changes', { key, keys_only: true, limit: 1 });
  return changes[0]?.revision ?? 0;
}

/** A page of changes up to `revision`. `top` is what the first page has found out about the newest changes. */
export async function historyPage(key, revision, top) {
  // The additional change is the base of the last difference, and the start of the next page.
  const page = await collect('v1/history', 'changes', { key, revision, limit: PAGE_CHANGES + 1 });
  const { changes, oldest_revision: oldest } = page;
  if (!changes.length) return h('p.hint', `No change since revision ${oldest}, where the history begins.`);
  top ??= { latest: changes[0], undoable: await undoableRevision(key) };
  const items = changes.slice(0, PAGE_CHANGES).map((change, at) => h('article.change',
    h('div.bar',
      h('div.buttons', h('strong', `Revision ${change.revision}`),
        changeBadge({ deleted: change.deleted, created: change.version === 1 }), origin(change)),
      action(key, change, changes[at + 1], { ...top, oldest })),
    difference(change, changes[at + 1])));
  const next = changes[PAGE_CHANGES];
  return [items, next && moreButton('Older changes', () => historyPage(key, next.revision, top))];
}
