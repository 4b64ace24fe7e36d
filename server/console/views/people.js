// @ts-check
// The users of the cluster, with their passwords and roles.

import { account } from '../account.js';
import { get, keepingLogin, send } from '../api.js';
import { fromText } from '../bytes.js';
import { ROOT, spaced } from '../cautions.js';
import { button, h, input, labelled } from '../dom.js';
import { readRoles } from './roles.js';
import { auth, changeDialog, choice, isOwn, locksOut, nameText, newPassword, shown } from './user_dialogs.js';

/** @import { User } from '../cautions.js' */

/** @returns {Promise<User[]>} */
export const readUsers = async () => (await get('v1/users')).users;

const ROOT_HINT = 'The role root permits everything, also the management of users.';

/**
 * The doubt about a user who is no administrator afterwards.
 * @param {string} name
 */
const dismissal = name => locksOut(({ users }) => ({ users: users.filter(user => user.name !== name) }));

/** @param {string} name */
const ownNotice = name => isOwn(name) && h('div.notice.info', 'You are signed in as this user.');

function add() {
  const [name, role] = [input({ required: true, autocapitalize: 'none' }), choice(readRoles(), 'None')];
  const login = newPassword({ isOptional: true });
  changeDialog({
    heading: 'Add a user',
    content: [h('div.fields', labelled('Name', name), labelled('Role', role)), login.fields, h('p.hint', ROOT_HINT)],
    action: 'Add',
    doubt: () => spaced(fromText(name.value)),
    async apply() {
      const [user, password] = [name.value, login.read()];
      if (user.includes(':')) throw new Error('The name must not contain a colon, which separates it from a password.');
      await auth('user/add', { name: user, ...(password === null ? { options: { no_password: true } } : { password }) });
      if (role.value) {
        await auth('user/grant', { user, role: role.value }).catch(error => {
          throw new Error(`The user was added, but the role was not granted: ${error.message}`);
        });
      }
      return `Added the user ${shown(user)}.`;
    },
  });
}

/** @param {string} name */
function setPassword(name) {
  const login = newPassword({ isOptional: true });
  changeDialog({
    heading: `Set the password of ${shown(name)}`,
    content: [h('p', 'The logins with the old password end. Tokens stay valid.'), ownNotice(name), login.fields],
    action: 'Set password',
    doubt: () => (login.read() !== null ? null : locksOut(({ users }) =>
      ({ users: users.map(user => (user.name === name ? { ...user, has_password: false } : user)) }))),
    async apply() {
      const password = login.read();
      const set = () => send('POST', 'v1/users/password', { user: name, password });
      await (password !== null && isOwn(name) && account.method === 'password' ? keepingLogin(name, password, set) : set());
      return `${password === null ? 'Removed' : 'Set'} the password of ${shown(name)}.`;
    },
  });
}

/** @param {string} name */
const remove = name => changeDialog({
  heading: `Delete the user ${shown(name)}`,
  content: [h('p', 'The logins and tokens of the user end at once. This cannot be undone.'), ownNotice(name)],
  action: 'Delete',
  kind: 'danger',
  doubt: () => dismissal(name),
  apply: () => auth('user/delete', { name }).then(() => `Deleted the user ${shown(name)}.`),
});

/** @param {string} user */
function grant(user) {
  const role = choice(readRoles());
  changeDialog({
    heading: `Grant a role to ${shown(user)}`,
    content: [labelled('Role', role), h('p.hint', ROOT_HINT)],
    action: 'Grant',
    apply: () => auth('user/grant', { user, role: role.value }).then(() => `Granted the role ${shown(role.value)}.`),
  });
}

/**
 * @param {string} name
 * @param {string} role
 */
const revoke = (name, role) => changeDialog({
  heading: `Revoke the role ${shown(role)} from ${shown(name)}`,
  content: [h('p', 'The user loses its permissions at once, also in open watches.'), ownNotice(name)],
  action: 'Revoke',
  kind: 'danger',
  doubt: () => (role === ROOT ? dismissal(name) : null),
  apply: () => auth('user/revoke', { name, role }).then(() => `Revoked the role ${shown(role)}.`),
});

/** @param {User} user */
function cells({ name, roles, has_password }) {
  // The cluster refuses to delete this user, or to revoke its role root.
  const isNeeded = account.users && name === ROOT;
  /** @type {(text: string, open: (name: string) => void) => HTMLElement} */
  const action = (text, open) => button(text, () => open(name), { label: `${text}: ${shown(name)}` });
  const granted = roles.map(role => h('li.grant', h('bdi.mono', shown(role)), !(isNeeded && role === ROOT) &&
    button('Revoke', () => revoke(name, role), { kind: 'quiet', label: `Revoke ${shown(role)} from ${shown(name)}` })));
  return [
    nameText(name),
    granted.length ? h('ul', granted) : '–',
    has_password ? 'password' : 'no password',
    h('div.buttons', action('Grant role', grant), action('Set password', setPassword), !isNeeded && action('Delete', remove)),
  ];
}

/** @type {import('./user_dialogs.js').Tab<User>} */
export const usersTab =
  { name: 'Users', columns: ['User', 'Roles', 'Login', 'Actions'], read: readUsers, cells, add: ['Add user', add] };
