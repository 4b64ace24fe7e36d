// @ts-check
// The parts that the dialogs about users, roles and tokens share.

import { account } from '../account.js';
import { get, send } from '../api.js';
import { fromText, showKey } from '../bytes.js';
import { lockout } from '../cautions.js';
import { dialog } from '../dialog.js';
import { announce, fill, h, input, labelled, select } from '../dom.js';

/** @import { Logins } from '../cautions.js' */

/**
 * A part of the view that lists users, roles or tokens.
 * @template {{ name: string }} Item
 * @typedef {object} Tab
 * @property {string} name
 * @property {string[]} columns
 * @property {() => Promise<Item[]>} read
 * @property {(item: Item) => unknown[]} cells
 * @property {[string, () => void]} add The label and the action of the button for a new item.
 */

/** @param {string} name */
export const shown = name => showKey(fromText(name));

/** @param {string} name */
export const nameText = name => h('strong', h('bdi.mono', shown(name)));

/**
 * Calls the service `Auth` of etcd's gateway.
 * @param {string} path
 * @param {object} body
 */
export const auth = (path, body) => send('POST', `v3/auth/${path}`, body);

/**
 * A choice among names that are still being read. The form cannot be submitted without a choice, unless `none` names one.
 * @param {Promise<{ name: string }[]>} items
 * @param {string} [none]
 * @returns {HTMLSelectElement}
 */
export function choice(items, none) {
  const element = Object.assign(select({ '': none ?? 'Select…' }), { required: !none });
  items.then(
    all => element.append(...all.map(({ name }) => h('option', { value: name }, shown(name)))),
    error => element.append(h('option', { disabled: true }, error.message)),
  );
  return element;
}

/**
 * Fields for a new password. `read` returns null if the user has chosen to have none.
 * @param {{ isOptional: boolean }} options
 * @returns {{ fields: unknown[], read: () => string | null }}
 */
export function newPassword({ isOptional }) {
  const [first, second] = [0, 1].map(() => input({ type: 'password', autocomplete: 'new-password' }));
  const login = select({ password: 'Password', none: 'Only tokens or a certificate' });
  const both = h('div.fields', labelled('New password', first), labelled('The same again', second));
  login.addEventListener('change', () => (both.hidden = login.value === 'none'));
  function read() {
    if (login.value === 'none') return null;
    if (!first.value) throw new Error('Enter the new password.');
    if (first.value !== second.value) throw new Error('The two passwords differ.');
    return first.value;
  }
  return { fields: [isOptional && labelled('Login', login), both], read };
}

/**
 * The doubt about a change, by the users and tokens of this moment.
 * @param {(before: Logins) => Partial<Logins>} change Returns the lists that differ afterwards.
 */
export async function locksOut(change) {
  const [{ users }, { tokens }, caller] = await Promise.all([get('v1/users'), get('v1/tokens'), get('v1/whoami')]);
  if (!caller.users) return null;
  const certified = caller.method === 'certificate' ? caller.name : null;
  return lockout({ users, tokens }, { users, tokens, ...change({ users, tokens }) }, certified, Date.now());
}

/** @param {string} name */
export const isOwn = name => account.users && account.name === name;

/**
 * Opens the dialog of a change. If `doubt` returns a text, the dialog shows it and needs a second confirmation.
 * @param {object} options
 * @param {string} options.heading
 * @param {unknown} options.content
 * @param {string} options.action
 * @param {string} [options.kind]
 * @param {() => Promise<string | null> | string | null} [options.doubt]
 * @param {() => Promise<string>} options.apply Returns the report of the change.
 */
export function changeDialog({ heading, content, action, kind, doubt, apply }) {
  const caution = h('div');
  /** @param {string | null} text */
  function ask(text) {
    fill(caution, text && h('div.notice.warn', { role: 'alert' }, text));
    fill(confirm, text ? `${action} anyway` : action);
  }
  async function submit() {
    const text = await doubt?.();
    if (text && text !== caution.textContent) {
      ask(text);
      return false;
    }
    announce(await apply());
    return true;
  }
  const { confirm } = dialog({ heading, content: [content, caution], action, kind, submit });
  confirm.form.addEventListener('input', () => ask(null));
}
