// @ts-check
// The frame of the two ways to look at the changes of a prefix: the log, and the comparison with an earlier state.

import { homePrefix, readableSpans } from '../account.js';
import { fromText, parseKey, readable, showKey } from '../bytes.js';
import { form, go, h, href, input, labelled, problem, title, update } from '../dom.js';
import { duration } from '../format.js';
import { cluster, onCluster } from '../monitor.js';
import { comparison } from './compare.js';
import { logList } from './log.js';
import { scopeHint, unreadable } from './scope.js';

/** @typedef {{ prefix: string, since?: string, until?: string, leases?: string }} Parameters */

/** @param {Parameters} parameters */
function tabs({ prefix, since }) {
  /** @type {(name: string, target: object, isOpen: boolean) => HTMLElement} */
  const tab = (name, target, isOpen) => h('a.button', { href: href('changes', target), 'aria-current': isOpen && 'page' }, name);
  return h('nav.switch', { 'aria-label': 'Kind of list' },
    tab('Log', { prefix }, since === undefined), tab('Compare', { prefix, since: since ?? '10m' }, since !== undefined));
}

/** @param {Parameters} parameters */
function selection({ prefix, since, until, leases }) {
  const text = input({ value: showKey(prefix), placeholder: 'All keys' });
  /** @type {(more: object) => void} */
  const open = more => go(href('changes', { prefix: parseKey(text.value), ...more }));
  if (since !== undefined) {
    const start = input({ value: readable(since), required: true });
    return form(() => open({ since: fromText(start.value.trim()) }),
      h('div.fields', labelled('Prefix', text), labelled('Since (10m, a time in UTC, or a revision)', start),
        h('button.primary', 'Compare')));
  }
  const newest = input({ type: 'number', min: 1, value: until, placeholder: 'Latest' });
  const submit = () => open({ until: newest.valueAsNumber || null, leases: routine.checked || null });
  const routine = input({ type: 'checkbox', checked: leases !== undefined, onchange: submit });
  return form(submit, h('div.fields', labelled('Prefix', text), labelled('Up to revision', newest),
    h('label.check', routine, 'Leases and expiries'), h('button.primary', 'Show')));
}

/** @param {AbortSignal} signal */
function reach(signal) {
  const hint = h('span.hint');
  onCluster(signal, () => {
    const seconds = !cluster.error && cluster.self.history_seconds;
    update(hint, typeof seconds === 'number' && `The history reaches back ${duration(seconds)}.`);
  });
  return hint;
}

/**
 * @param {Partial<Parameters>} given
 * @param {AbortSignal} signal
 */
export function changesView(given, signal) {
  const parameters = { prefix: homePrefix(), ...given };
  const { prefix, since, until, leases } = parameters;
  const scope = { prefix, spans: readableSpans(prefix), signal };
  const list = () => (since === undefined
    ? logList(scope, { until: Number(until), hasRoutine: leases !== undefined })
    : comparison(scope, since));
  return [
    title('Changes', reach(signal), tabs(parameters)),
    selection(parameters),
    scopeHint(prefix),
    scope.spans.length ? h('div.card.padded', list()) : problem(unreadable(prefix)),
  ];
}
