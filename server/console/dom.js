// Building blocks of the views. Strings always become text nodes; nothing in the console parses markup.

import { folderOf, showKey, toQuery } from './bytes.js';

const isPresent = value => value !== null && value !== undefined && value !== false;

/** Replaces the children of an element. Lists are flattened; null, undefined and false are left out. */
export function fill(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter(isPresent));
  return element;
}

/** Creates an element: `h('a.class', { href, onclick }, children)`. The attributes are optional. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split('.');
  const element = document.createElement(tag);
  if (classes.length) element.classList.add(...classes);
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else if (isPresent(value)) element.setAttribute(name, value === true ? '' : value);
  }
  return fill(element, children);
}

function patch(element, wanted) {
  wanted.forEach((node, at) => {
    const old = element.childNodes[at];
    if (!old) element.append(node);
    else if (old.cloneNode().isEqualNode(node.cloneNode())) patch(old, [...node.childNodes]);
    else old.replaceWith(node);
  });
  while (element.childNodes.length > wanted.length) element.lastChild.remove();
}

/** Runs a change of an element. If that removes the focused control, an equal one gets the focus, or the title. */
export function keepingFocus(element, change) {
  const focused = element.contains(document.activeElement) && document.activeElement;
  change();
  if (!focused || focused.isConnected) return;
  const equal = [...element.querySelectorAll(focused.localName)].find(other => other.isEqualNode(focused));
  (equal ?? document.querySelector('h1'))?.focus({ preventScroll: true });
}

/**
 * Like `fill`, but keeps the nodes that have not changed, and with them focus, selection and the position of
 * a screen reader. Listeners are kept too, so the label of a button must identify its effect.
 */
export const update = (element, ...children) =>
  keepingFocus(element, () => patch(element, [...fill(h('div'), children).childNodes]));

export const href = (view, parameters = {}) => `#/${view}${toQuery(parameters)}`;

/** Opens a view, or draws it anew if it is open. */
export function go(target = location.hash) {
  if (target === location.hash) dispatchEvent(new Event('redraw'));
  else location.hash = target;
}

export const keyText = key => h('bdi.mono', showKey(key));
export const keyLink = key => h('a', { href: href('keys', { prefix: folderOf(key), key }) }, keyText(key));
export const badge = (text, kind = 'plain') => h(`span.badge.${kind}`, text);
export const empty = (...text) => h('p.empty', text);
export const labelled = (text, control) => h('label.field', h('span', text), control);
export const input = attributes => h('input', { autocomplete: 'off', spellcheck: 'false', ...attributes });
export const select = options =>
  h('select', Object.entries(options).map(([value, text]) => h('option', { value }, text)));
export const title = (text, ...more) => h('div.title', h('h1', { tabindex: -1 }, text), more);
export const command = text => h('code.command', text);

/** @type {(text: string, onclick: (event: any) => unknown, options?: { kind?: string, label?: string }) => any} */
export const button = (text, onclick, { kind = 'plain', label } = {}) =>
  h(`button.${kind}`, { type: 'button', onclick, 'aria-label': label }, text);

/** The name of a client at the beginning of a refusal. */
const REFUSED = /^(?!a client without ).*? (?=may not |has no session )/;
/** First words of messages that get a capital. Any other word can be the name of a user or node. */
const OPENING = /^(an?|all|authentication|history|invalid|no|only|permission|revision|role|the|there|this|tokens|too|users?)\b(?=,? )/;

/**
 * A message of the server, with its commands as code instead of in backticks. Names and quoted keys stay as they are.
 * @param {string} text
 * @returns {(string | HTMLElement)[]}
 */
export function prose(text) {
  const [name] = text.match(REFUSED) ?? [''];
  const parts = text.slice(name.length).match(/"(?:[^"\\]|\\.)*"|`[^`]+`|[^"`]+|./gs) ?? [];
  return [name, ...parts.map(part => (/^`.+`$/s.test(part) ? h('code', part.slice(1, -1)) : part))];
}

/** @param {string} text */
export function sentence(text) {
  const hasCapital = OPENING.test(text) && !REFUSED.test(text);
  return prose((hasCapital ? text[0].toUpperCase() + text.slice(1) : text).replace(/\.?$/, '.'));
}

export const problem = error => h('div.notice.bad', { role: 'alert' }, sentence(error.message));

export function form(submit, ...children) {
  const onsubmit = event => {
    event.preventDefault();
    submit();
  };
  return h('form', { onsubmit }, children);
}

/**
 * A narrow screen shows each row as a card, and the name of the column above each cell.
 * @param {string[]} columns
 * @param {unknown[]} cells
 */
export const row = (columns, cells) => h('tr', cells.map((cell, at) => h('td', { 'data-column': columns[at] }, cell)));

export function table(label, columns, rows) {
  const head = h('thead', h('tr', columns.map(column => h('th', { scope: 'col' }, column))));
  const body = h('tbody', rows.map(cells => row(columns, cells)));
  return h('div.scroll', { tabindex: 0 }, h('table', { 'aria-label': label }, head, body));
}

export function facts(values) {
  const given = Object.entries(values).filter(([, value]) => isPresent(value));
  return h('dl.facts', given.map(([name, value]) => h('div', h('dt', name), h('dd', value))));
}

/** Fills an element with the result of an asynchronous function, or with its error. */
export function load(element, content) {
  content().then(
    children => fill(element, children),
    error => fill(element, problem(error), h('div', button('Try again', () => load(fill(element), content)))),
  );
  return element.hasChildNodes() ? element : fill(element, empty('Loading…'));
}

/** A button that is replaced by the next part of a list. */
export function moreButton(text, content) {
  return button(text, ({ currentTarget }) => {
    const next = load(h('div.stack', { tabindex: -1 }), content);
    currentTarget.replaceWith(next);
    next.focus();
  });
}

export function download(blob, name) {
  const url = URL.createObjectURL(blob);
  h('a', { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}

/**
 * Reports the result of an action, also to screen readers. A report with a button stays until the user leaves the view.
 * @param {string} text
 * @param {HTMLElement} [offer]
 */
export function announce(text, offer) {
  const dismiss = button('×', () => keepingFocus(message, () => message.remove()), { kind: 'quiet', label: 'Dismiss' });
  const message = h('p', h('span', text), offer && [offer, dismiss]);
  const reports = document.getElementById('announcement');
  reports.prepend(message);
  reports.scrollTop = 0;
  if (offer) return;
  // The list can scroll, so the keyboard must reach each message.
  message.tabIndex = 0;
  setTimeout(() => keepingFocus(message, () => message.remove()), 6000);
}

export const clearAnnouncements = () => fill(document.getElementById('announcement'));
