// The changes of a prefix as they happen. After a lost connection the watch continues where it ended.

import { homePrefix, may, readableSpans } from '../account.js';
import { ApiError, events, pause } from '../api.js';
import { field, parseKey, showKey, toQuery } from '../bytes.js';
import { describe } from '../cautions.js';
import {
  badge, button, empty, fill, form, go, h, href, input, keyLink, labelled, problem, row, table, title, update,
} from '../dom.js';
import { count, time } from '../format.js';
import { cluster } from '../monitor.js';
import { nextEvent } from '../poll.js';
import { excerpt } from '../value.js';
import { changeBadge } from './history.js';
import { unreadable } from './scope.js';

const MAX_ROWS = 200;
const DRAW_MS = 200;
const RETRY_MS = 1000;
const PROGRESS_MS = 5000;

/** Returns the address at which another node continues this view without a gap, or null while another view is open. */
export let liveAddress = () => null;

/** Reports the changes of each revision once, and advances `position`, for as long as one connection lasts. */
async function connect(span, position, signal, { onState, onChanges }) {
  const start = position.after && { start_revision: Number(position.after) + 1, epoch: position.epoch };
  const target = `v1/watch${toQuery({ ...span, ...start, progress_ms: PROGRESS_MS })}`;
  // Only the last event of a revision has an id. An incomplete revision is sent again.
  const revision = [];
  for await (const { id, event, data } of events(target, { silenceMs: 4 * PROGRESS_MS, signal })) {
    onState('watching');
    if (event === 'put' || event === 'delete') revision.push({ ...data, deleted: event === 'delete', received: Date.now() });
    if (!id) continue;
    [position.epoch, position.after] = id.split('.');
    position.first ??= position.after;
    onChanges(revision.splice(0));
  }
}

/** Connects again and again. Throws an error if the watch cannot continue. */
async function watch(span, position, signal, listeners) {
  const opened = cluster.self?.revision;
  while (!signal.aborted) {
    // A browser has only six connections to a node for all its tabs, so a hidden tab gives up its own.
    const ended = new AbortController();
    const hiding = nextEvent(document, 'visibilitychange', AbortSignal.any([signal, ended.signal])).then(() => ended.abort());
    try {
      if (document.hidden) await hiding;
      else await connect(span, position, ended.signal, listeners);
    } catch (error) {
      if (error instanceof ApiError && !error.isTemporary) throw error;
    } finally {
      ended.abort();
    }
    position.after ??= opened ?? cluster.self?.revision;
    position.first ??= position.after;
    listeners.onState('reconnecting');
    await pause(RETRY_MS);
  }
}

/** A watch covers one range, so a user who may read several parts of the prefix selects one. */
function spanChoice(prefix, spans, selected) {
  if (may('read', prefix)) return null;
  return h('nav.buttons', { 'aria-label': 'Readable keys' }, h('span.hint', 'You may read only:'), spans.map(span =>
    h('a.button', { href: href('live', { prefix, from: span.from }), 'aria-current': span === selected && 'page' },
      describe(span))));
}

const COLUMNS = ['Received', 'Revision', 'Change', 'Key', 'Value'];

const changeRow = change => row(COLUMNS, [
  time(change.received),
  change.mod_revision,
  changeBadge({ deleted: change.deleted, created: change.version === 1 }),
  keyLink(field(change, 'key')),
  h('span.mono', excerpt(field(change, 'value') ?? '')),
]);

function changeList(span, position, signal) {
  const [status, counter, errors] = [h('span', { role: 'status' }), h('span.hint'), h('div')];
  const list = table('Live changes', COLUMNS, []);
  const rows = list.querySelector('tbody');
  const nothing = empty('Changes appear here as they happen.');
  const pending = [];
  let [state, total, isPaused] = ['connecting', 0, false];

  function draw() {
    update(status, badge(state, state === 'watching' ? 'good' : 'warn'));
    update(counter, count(total, 'change'), position.first && ` after revision ${position.first}`,
      total > MAX_ROWS && `; the latest ${MAX_ROWS} are shown`);
    if (isPaused || !pending.length) return;
    nothing.remove();
    rows.prepend(...pending.splice(0).reverse().map(changeRow));
    while (rows.children.length > MAX_ROWS) rows.lastChild.remove();
  }
  const timer = setInterval(draw, DRAW_MS);
  signal.addEventListener('abort', () => clearInterval(timer));

  function onChanges(changes) {
    total += changes.length;
    pending.push(...changes.slice(-MAX_ROWS));
    pending.splice(0, pending.length - MAX_ROWS);
  }
  watch(span, position, signal, { onChanges, onState: next => (state = next) }).catch(error => {
    state = 'stopped';
    fill(errors, problem(error));
  });

  const toggle = button('Pause', () => {
    isPaused = !isPaused;
    fill(toggle, isPaused ? 'Resume' : 'Pause');
  });
  return [errors, h('div.card', h('div.bar', h('div.buttons', status, counter), toggle), list, nothing)];
}

export function liveView({ prefix = homePrefix(), from, after, epoch }, signal) {
  const spans = readableSpans(prefix);
  const span = spans.find(each => each.from === from) ?? spans[0];
  const position = { after, epoch, first: after };
  liveAddress = () => href('live', { prefix, from, after: position.after, epoch: position.epoch });
  signal.addEventListener('abort', () => (liveAddress = () => null));
  const text = input({ value: showKey(prefix), placeholder: 'All keys' });
  return [
    title('Live'),
    form(() => go(href('live', { prefix: parseKey(text.value) })),
      h('div.fields', labelled('Prefix', text), h('button.primary', 'Watch'))),
    span ? [spanChoice(prefix, spans, span), changeList(span, position, signal)] : problem(unreadable(prefix)),
  ];
}
