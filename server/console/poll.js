// @ts-check
// The rhythm in which the page reads from its node.

const POLL_MS = 2000;

const signals = new EventTarget();

/** The number of changes that this page has sent. */
export let writes = 0;

/** Makes all parts of the page read their data at once, because the page itself may have changed it. */
export function noteWrite() {
  writes++;
  signals.dispatchEvent(new Event('turn'));
}

document.addEventListener('visibilitychange', () => signals.dispatchEvent(new Event('turn')));

/**
 * Waits for an event, or until the signal is aborted.
 * @param {EventTarget} target
 * @param {string} type
 * @param {AbortSignal} signal
 * @returns {Promise<unknown>}
 */
export const nextEvent = (target, type, signal) => new Promise(resolve => {
  target.addEventListener(type, resolve, { once: true, signal });
  signal.addEventListener('abort', resolve);
});

/**
 * Runs `step` while the page is visible, until the signal is aborted: every two seconds, and after each write.
 * @param {AbortSignal} signal
 * @param {() => Promise<unknown>} step
 */
export async function poll(signal, step) {
  while (!signal.aborted) {
    const before = writes;
    if (!document.hidden) await step();
    if (writes !== before) continue;
    const timeout = new AbortController();
    setTimeout(() => timeout.abort(), POLL_MS);
    await nextEvent(signals, 'turn', timeout.signal);
  }
}
