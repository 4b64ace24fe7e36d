// @ts-check
// The frame of users, roles and tokens: the rules that decide, and the tabs.

import { account } from '../account.js';
import { fromText, readable } from '../bytes.js';
import { button, command, empty, form, go, h, href, input, labelled, table, title } from '../dom.js';
import { follow } from '../follow.js';
import { number } from '../format.js';
import { ownAccount } from './own.js';
import { usersTab } from './people.js';
import { rolesTab } from './roles.js';
import { tokensTab } from './tokens.js';

/** @import { Tab } from './user_dialogs.js' */

const SHOWN_ROWS = 200;

/** @type {Map<string, Tab<any>>} */
const TABS = new Map(Object.entries({ users: usersTab, roles: rolesTab, tokens: tokensTab }));

/** Explains the rules while the users of the cluster do not decide. */
function rulesNotice() {
  if (account.users || account.access_control === null) return null;
  if (!account.access_control) {
    return h('div.notice.warn', h('strong', 'Authentication is disabled: every client may do everything'),
      h('p', 'Users, roles and tokens have no effect yet. Create the user root and enable them with ',
        command('kvctl auth setup')));
  }
  return h('div.notice.info', h('strong', 'The access file of this node decides'),
    h('p', 'The console does not show or edit that file. ', account.admin
      ? ['The users, roles and tokens of the cluster have no effect yet. To switch to them, begin with ',
        command('kvctl auth import FILE --dry-run')]
      : 'Its administrator sets your permissions and tokens.'));
}

/** @param {string} selected */
function tabLinks(selected) {
  const names = [...[...TABS].map(([tab, { name }]) => [tab, name]), ['account', 'Account']];
  return h('nav.switch', { 'aria-label': 'Lists' }, names.map(([tab, name]) =>
    h('a.button', { href: href('users', { tab }), 'aria-current': tab === selected && 'page' }, name)));
}

/**
 * @template {{ name: string }} Item
 * @param {Tab<Item>} tab
 * @param {string} part Only names that contain these bytes are listed.
 */
async function list({ name, columns, read, cells }, part) {
  const items = (await read()).filter(item => fromText(item.name).includes(part));
  const nothing = part ? 'No name contains this text.' : `There are no ${name.toLowerCase()}.`;
  return [
    h('div.card', items.length ? table(name, columns, items.slice(0, SHOWN_ROWS).map(cells)) : empty(nothing)),
    items.length > SHOWN_ROWS && h('p.hint', `These are ${SHOWN_ROWS} of ${number(items.length)}. Enter a part of a name.`),
  ];
}

/**
 * @param {{ tab?: string, name?: string }} parameters
 * @param {AbortSignal} signal
 */
export function usersView({ tab = 'users', name = '' }, signal) {
  const listed = TABS.get(tab);
  const part = input({ value: readable(name), placeholder: 'All names', autocapitalize: 'none' });
  const bar = h('div.bar', tabLinks(tab), listed && button(...listed.add, { kind: 'primary' }));
  const search = listed && form(() => go(href('users', { tab, name: fromText(part.value) || null })),
    h('div.fields', labelled('Part of a name', part), h('button', 'Show')));
  const content = account.admin && listed ? follow(signal, () => list(listed, name)) : ownAccount();
  return [title('Users'), rulesNotice(), account.admin && [bar, search], content];
}
