// The changes of a prefix as they happen. After a lost connection the watch continues where it ended.

import { firstPrefix } from '../account.js';
import { ApiError, events, pause } from '../api.js';
import { field, parseKey, showKey, toQuery } from '../bytes.js';
import {
  badge, button, empty, fill, form, go, h, href, input, keyLink, labelled, problem, row, table, title, update,
} from '../dom.js';
import { count, time } from '../format.js';
import { excerpt } from '../value.js';
import { changeBadge } from './history.js';

const MAX_ROWS = 200;
const DRAW_MS = 200;
const RETRY_MS = 1000;
const PROGRESS_MS = 5000;
const TEMPORARY_ERRORS = ['no_leader', 'overloaded', 'outcome_unknown'];

/** Reports the changes of each revision once. Throws an error if the watch cannot continue. */
async function watch(prefix, signal, { onState, onChanges }) {
  const target = `v1/watch${toQuery({ prefix, progress_ms: PROGRESS_MS })}`;
  let lastId;
  while (!signal.aborted) {
    // Only the last event of a revision has an id. An incomplete revision is sent again.
    const revision = [];
    try {
      for await (const { id, event, data } of events(target, { lastId, silenceMs: 4 * PROGRESS_MS, signal })) {
        onState('watching');
        if (event === 'put' || event === 'delete') {
          revision.push({ ...data, deleted: event === 'delete', received: Date.now() });
        }
        if (!id) continue;
        lastId = id;
        onChanges(revision.splice(0));
      }
    } catch (error) {
      if (error instanceof ApiError && !TEMPORARY_ERRORS.includes(error.code)) throw error;
    }
    onState('reconnecting');
    await pause(RETRY_MS);
  }
}

const COLUMNS = ['Received', 'Revision', 'Change', 'Key', 'Value'];

const changeRow = change => row(COLUMNS, [
  time(change.received),
  change.mod_revision,
  changeBadge({ deleted: change.deleted, created: change.version === 1 }),
  keyLink(field(change, 'key')),
  h('span.mono', excerpt(field(change, 'value') ?? '')),
]);

export function liveView({ prefix = firstPrefix() }, signal) {
  const [status, counter, errors] = [h('span', { role: 'status' }), h('span.hint'), h('div')];
  const list = table('Live changes', COLUMNS, []);
  const rows = list.querySelector('tbody');
  const nothing = empty('Changes appear here as they happen.');
  const pending = [];
  let [state, total, isPaused] = ['connecting', 0, false];

  function draw() {
    update(status, badge(state, state === 'watching' ? 'good' : 'warn'));
    update(counter, count(total, 'change'), total > MAX_ROWS && `; the latest ${MAX_ROWS} are shown`);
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
  watch(prefix, signal, { onChanges, onState: next => (state = next) }).catch(error => {
    state = 'stopped';
    fill(errors, problem(error));
  });

  const toggle = button('Pause', () => {
    isPaused = !isPaused;
    fill(toggle, isPaused ? 'Resume' : 'Pause');
  });
  const text = input({ value: showKey(prefix), placeholder: 'All keys' });
  return [
    title('Live'),
    form(() => go(href('live', { prefix: parseKey(text.value) })),
      h('div.fields', labelled('Prefix', text), h('button.primary', 'Watch'))),
    errors,
    h('div.card', h('div.bar', h('div.buttons', status, counter), toggle), list, nothing),
  ];
}
