// @ts-check
// Keeps the parts of a view true. A view says how to read a part, and never decides when.

import { button, empty, fill, h, keepingFocus, problem, update } from './dom.js';
import { cluster } from './monitor.js';
import { poll, writes } from './poll.js';

/** After a costly read, the page waits this many times as long as it took. That limits the load of an open tab. */
const REST_FACTOR = 10;

const loading = () => h('div.stack', empty('Loading…'));

/**
 * Polls `step`, which changes `content`. Returns the content below a place for errors. The content stays only below an
 * error that says nothing about it, such as a missing leader.
 * @param {AbortSignal} signal
 * @param {HTMLElement} content
 * @param {() => Promise<unknown>} step
 * @returns {HTMLElement[]}
 */
function keepTrue(signal, content, step) {
  const errors = h('div');
  let isLoaded = false;
  poll(signal, async () => {
    try {
      await step();
      isLoaded = true;
      fill(errors);
    } catch (error) {
      update(errors, problem(error));
      if (!isLoaded || !error.isTemporary) update(content);
    }
  });
  return [errors, content];
}

/**
 * Shows the result of `read`, or its error, until the signal is aborted.
 * @param {AbortSignal} signal
 * @param {() => Promise<unknown>} read Returns elements.
 * @param {HTMLElement} [content] The element for them, with what it shows until then.
 */
export const follow = (signal, read, content = loading()) =>
  keepTrue(signal, content, async () => update(content, await read()));

/**
 * Wraps a read of many keys. It is repeated only after a write of this page, or when the store has a new revision.
 * @template Result
 * @param {() => Promise<Result>} read
 * @returns {() => Promise<Result>}
 */
export function costly(read) {
  /** @type {{ result: Result, revision?: number, writes: number, restEndMs: number } | undefined} */
  let last;
  return async () => {
    const now = { revision: cluster.error ? undefined : cluster.self?.revision, writes };
    const startMs = performance.now();
    const isSameStore = now.revision !== undefined && now.revision === last?.revision;
    if (last?.writes === writes && (isSameStore || startMs < last.restEndMs)) return last.result;
    const result = await read();
    const endMs = performance.now();
    last = { ...now, result, restEndMs: endMs + REST_FACTOR * (endMs - startMs) };
    return result;
  };
}

/**
 * Like `follow`, for a list of changes that the user opens and extends. It starts anew when `latest` returns another
 * revision. While the user is working in the list, it offers that instead, unless the change may be the user's own.
 * @param {AbortSignal} signal
 * @param {() => Promise<number>} latest
 * @param {(revision: number) => Promise<unknown>} read Returns the elements for the changes up to a revision.
 */
export function followPages(signal, latest, read) {
  const [offer, list] = [h('div.newer'), loading()];
  const check = costly(latest);
  let [shown, seenWrites] = [NaN, writes];

  /** @param {number} revision */
  async function show(revision) {
    const content = await read(revision);
    keepingFocus(list, () => fill(list, content));
    update(offer);
    shown = revision;
  }

  const showNewer = () => check().then(show).catch(error => fill(list, problem(error)));
  const isInUse = () => list.matches(':hover, :focus-within, :has([aria-expanded="true"])');
  return [offer, keepTrue(signal, list, async () => {
    const before = writes;
    const revision = await check();
    if (Number.isNaN(shown) || !list.hasChildNodes()) await show(revision);
    else if (revision !== shown && (before !== seenWrites || !isInUse())) await show(revision);
    else if (revision !== shown) update(offer, button('Show newer changes', showNewer, { kind: 'primary' }));
    seenWrites = before;
  })];
}
