// @ts-check
// Roles and their permissions.

import { get } from '../api.js';
import { field, fromText, parseKey, prefixEnd } from '../bytes.js';
import { ROOT, describe, isKey, mistyped, spaced } from '../cautions.js';
import { badge, button, fill, h, input, labelled, load, select } from '../dom.js';
import { count } from '../format.js';
import { auth, changeDialog, nameText, shown } from './user_dialogs.js';

/**
 * @import { Span, User } from '../cautions.js'
 * @typedef {{ read: boolean, write: boolean }} Permission It also has the fields of bytes `key` and `range_end`.
 * @typedef {{ name: string, permissions: Permission[] }} Role
 */

/** In a permission, this key means that the range has no beginning, or no end. */
const OPEN = '\0';

/**
 * All roles, also `root`, which need not be stored.
 * @returns {Promise<Role[]>}
 */
export async function readRoles() {
  /** @type {{ roles: Role[] }} */
  const { roles } = await get('v1/roles');
  return [{ name: ROOT, permissions: [] }, ...roles.filter(role => role.name !== ROOT)];
}

/**
 * @param {Permission} permission
 * @returns {Span}
 */
function spanOf(permission) {
  const [key, end] = [field(permission, 'key'), field(permission, 'range_end')];
  return end ? { from: key === OPEN ? '' : key, to: end === OPEN ? null : end } : { from: key, to: `${key}\0` };
}

/**
 * The keys of a permission for the gateway. One key has two forms, so the form that the role has comes first.
 * @param {string} name
 * @param {Span} span
 */
async function keysFor(name, span) {
  const { permissions = [] } = (await readRoles()).find(role => role.name === name) ?? {};
  const stored = permissions.find(each => spanOf(each).from === span.from && spanOf(each).to === span.to);
  const [key, end] = stored
    ? [field(stored, 'key'), field(stored, 'range_end')]
    : [span.from || OPEN, isKey(span) ? '' : span.to ?? OPEN];
  return { key: btoa(key), range_end: btoa(end) };
}

function add() {
  const name = input({ required: true, autocapitalize: 'none' });
  changeDialog({
    heading: 'Add a role',
    content: [labelled('Name', name), h('p.hint', 'A new role has no permissions.')],
    action: 'Add',
    doubt: () => spaced(fromText(name.value)),
    apply: () => auth('role/add', { name: name.value }).then(() => `Added the role ${shown(name.value)}.`),
  });
}

/** @param {string} role */
function remove(role) {
  const effect = load(h('div'), async () => {
    /** @type {{ users: User[] }} */
    const { users } = await get('v1/users');
    const holders = users.filter(user => user.roles.includes(role));
    return h('p', `This takes the role from ${count(holders.length, 'user')}. It cannot be undone.`);
  });
  changeDialog({
    heading: `Delete the role ${shown(role)}`,
    content: effect,
    action: 'Delete',
    kind: 'danger',
    apply: () => auth('role/delete', { role }).then(() => `Deleted the role ${shown(role)}.`),
  });
}

/** @param {string} name */
function grant(name) {
  const access = select({ READ: 'Read', WRITE: 'Write', READWRITE: 'Read and write' });
  const form = select({ prefix: 'A prefix', key: 'One key', range: 'A range', all: 'All keys' });
  const [first, end] = [input({ autocapitalize: 'none' }), input({ autocapitalize: 'none', placeholder: 'No end' })];
  const keys = h('div.fields');
  /** @type {Record<string, string>} */
  const labels = { prefix: 'Prefix', key: 'Key', range: 'From' };
  const show = () => fill(keys,
    form.value !== 'all' && labelled(labels[form.value], first), form.value === 'range' && labelled('To, excluded', end));
  form.addEventListener('change', show);
  show();
  /** @returns {Span} */
  function span() {
    const [from, to] = [parseKey(first.value), parseKey(end.value) || null];
    if (form.value === 'all') return { from: '', to: null };
    if (form.value === 'prefix') return { from, to: prefixEnd(from) };
    if (form.value === 'key' && !from) throw new Error('Enter the key.');
    if (form.value === 'key') return { from, to: `${from}\0` };
    if (to !== null && to <= (from || OPEN)) throw new Error('The range is empty: its end must lie after its first key.');
    return { from, to };
  }
  changeDialog({
    heading: `Grant a permission to ${shown(name)}`,
    content: [
      h('div.fields', labelled('Access', access), labelled('Keys', form)),
      keys,
      h('p.hint', 'This replaces a permission of the role for the same keys.'),
    ],
    action: 'Grant',
    doubt: () => (form.value === 'all' ? null : mistyped(span())),
    async apply() {
      const [permitted, permType] = [span(), access.value];
      await auth('role/grant', { name, perm: { permType, ...(await keysFor(name, permitted)) } });
      return `Granted the permission for ${describe(permitted)}.`;
    },
  });
}

/**
 * @param {string} role
 * @param {Span} span
 */
const revoke = (role, span) => changeDialog({
  heading: `Revoke ${describe(span)} from ${shown(role)}`,
  content: h('p', 'The users of the role lose this permission at once, also in open watches.'),
  action: 'Revoke',
  kind: 'danger',
  async apply() {
    await auth('role/revoke', { role, ...(await keysFor(role, span)) });
    return `Revoked the permission for ${describe(span)}.`;
  },
});

/** @param {Role} role */
function cells({ name, permissions }) {
  if (name === ROOT) return [nameText(name), 'everything', null];
  const granted = permissions.map(permission => {
    const span = spanOf(permission);
    const label = `Revoke ${describe(span)} from ${shown(name)}`;
    return h('li.grant',
      badge([permission.read && 'read', permission.write && 'write'].filter(Boolean).join(', ')),
      h('bdi.mono', describe(span)),
      button('Revoke', () => revoke(name, span), { kind: 'quiet', label }));
  });
  /** @type {(text: string, open: (name: string) => void) => HTMLElement} */
  const action = (text, open) => button(text, () => open(name), { label: `${text}: ${shown(name)}` });
  return [
    nameText(name),
    granted.length ? h('ul', granted) : '–',
    h('div.buttons', action('Grant permission', grant), action('Delete', remove)),
  ];
}

/** @type {import('./user_dialogs.js').Tab<Role>} */
export const rolesTab =
  { name: 'Roles', columns: ['Role', 'Permissions', 'Actions'], read: readRoles, cells, add: ['Add role', add] };
