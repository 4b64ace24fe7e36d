// @ts-check
// The account of the user who is signed in, and the change of the own password.

import { account, ranges, signIn } from '../account.js';
import { keepingLogin, send } from '../api.js';
import { describe } from '../cautions.js';
import { button, facts, h, input, labelled } from '../dom.js';
import { time } from '../format.js';
import { changeDialog, nameText, newPassword, shown } from './user_dialogs.js';

/** @import { Span } from '../cautions.js' */

/** @param {string} name */
function changePassword(name) {
  const current = input({ type: 'password', required: true, autocomplete: 'current-password' });
  const next = newPassword({ isOptional: false });
  changeDialog({
    heading: 'Change your password',
    content: [
      // A password manager needs the name to update its entry.
      input({ value: name, autocomplete: 'username', hidden: true }),
      labelled('Current password', current),
      next.fields,
      h('p.hint', 'This tab stays signed in. Your other logins by password end, and your tokens stay valid.'),
    ],
    action: 'Change',
    async apply() {
      const password = next.read() ?? '';
      const change = () => send('POST', 'v1/password', { current_password: current.value, new_password: password });
      await (account.method === 'password' ? keepingLogin(name, password, change) : change());
      return 'Changed your password.';
    },
  });
}

/** @param {'read' | 'write'} right */
function permitted(right) {
  /** @type {Span[]} */
  const spans = ranges(right);
  return spans.length ? h('ul', spans.map(span => h('li', h('bdi.mono', describe(span))))) : 'no keys';
}

/** The name, the login and the rights of this client. */
export function ownAccount() {
  const { name, method, roles, expires, users, tokens, admin } = account;
  const action = name
    ? users && button('Change password', () => changePassword(name), { label: `Change password: ${shown(name)}` })
    : tokens && button('Sign in', () => signIn());
  return h('section.card.padded', { 'aria-label': 'Your account' },
    h('div.bar', h('h2', name ? nameText(name) : 'Not signed in'), action),
    facts({
      Login: name && method,
      'Login expires': expires && (method === 'password' ? 'within five minutes of closing this tab' : time(expires)),
      Roles: users && name && (roles.map(shown).join(', ') || 'none'),
      'May read': permitted('read'),
      'May write': permitted('write'),
    }),
    !admin && users && h('p.hint', 'Users, roles and tokens are managed by administrators, who have the role root.'));
}
