// @ts-check
// Named tokens. A secret exists only in the dialog that shows it.

import { get, send } from '../api.js';
import { fromText, toQuery } from '../bytes.js';
import { spaced } from '../cautions.js';
import { dialog } from '../dialog.js';
import { badge, button, command, fill, h, input, labelled, select } from '../dom.js';
import { time } from '../format.js';
import { readUsers } from './people.js';
import { changeDialog, choice, isOwn, locksOut, nameText, shown } from './user_dialogs.js';

/** @import { Token } from '../cautions.js' */

const DAY_SECONDS = 86400;

/** @param {{ name: string, user: string, token: string }} issued */
function showSecret({ name, user, token }) {
  const result = h('span.hint', { role: 'status' });
  async function copy() {
    try {
      await navigator.clipboard.writeText(token);
      fill(result, 'Copied.');
    } catch {
      fill(result, 'The browser refuses to copy. Select the token instead.');
    }
  }
  const { cancel } = dialog({
    heading: `Token ${shown(name)} of ${shown(user)}`,
    content: [
      h('p', 'The token is shown only once. The cluster stores only its hash.'),
      command(token),
      h('div.buttons', button('Copy', copy), result),
    ],
    action: 'Done',
    submit: () => true,
    objection: () => 'The token cannot be shown again. Copy it, then select Done.',
  });
  cancel.remove();
}

function issue() {
  const [user, name] = [choice(readUsers()), input({ autocapitalize: 'none', placeholder: 'Random' })];
  const days = select({ 1: '1 day', 7: '7 days', 30: '30 days', 90: '90 days', 365: '1 year', '': 'Unlimited' });
  days.value = '90';
  changeDialog({
    heading: 'Issue a token',
    content: [
      h('div.fields', labelled('User', user), labelled('Name', name), labelled('Valid for', days)),
      h('p.hint', 'The token has the rights of its user, and survives a new password.'),
    ],
    action: 'Issue',
    doubt: () => spaced(fromText(name.value)),
    async apply() {
      const ttl_seconds = days.value ? days.value * DAY_SECONDS : null;
      const issued = await send('POST', 'v1/tokens', { user: user.value, name: name.value || null, ttl_seconds });
      showSecret(issued);
      return `Issued the token ${shown(issued.name)}.`;
    },
  });
}

/** @param {Token} token */
const revoke = ({ name, user }) => changeDialog({
  heading: `Revoke the token ${shown(name)}`,
  content: [
    h('p', `Its clients lose the rights of ${shown(user)} at once. This cannot be undone.`),
    isOwn(user) && h('div.notice.info', 'This is a token of your own user.'),
  ],
  action: 'Revoke',
  kind: 'danger',
  doubt: () => locksOut(({ tokens }) => ({ tokens: tokens.filter(token => token.name !== name) })),
  apply: () => send('DELETE', `v1/tokens${toQuery({ name: fromText(name) })}`).then(() => `Revoked the token ${shown(name)}.`),
});

/** @param {Token} token */
const cells = token => [
  nameText(token.name),
  h('bdi.mono', shown(token.user)),
  token.created ? time(token.created) : '–',
  token.expires ? [time(token.expires), Date.parse(token.expires) <= Date.now() && [' ', badge('expired', 'warn')]] : 'never',
  h('div.buttons', button('Revoke', () => revoke(token), { label: `Revoke ${shown(token.name)} of ${shown(token.user)}` })),
];

/** @type {import('./user_dialogs.js').Tab<Token>} */
export const tokensTab = {
  name: 'Tokens',
  columns: ['Token', 'User', 'Created', 'Expires', 'Actions'],
  read: async () => (await get('v1/tokens')).tokens,
  cells,
  add: ['Issue token', issue],
};
