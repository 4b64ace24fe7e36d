// Sign-in, and the rights of the user. They only decide which actions are offered; the server enforces them.

import { get, logIn, session, setToken, token } from './api.js';
import { field, fromText, prefixEnd, showKey } from './bytes.js';
import { button, dialog, fill, go, h, href, input, labelled, putAside, sentence } from './dom.js';

const NOBODY = {
  name: null, method: 'none', expires: null, admin: false, roles: [], read: [], write: [], read_ranges: [], write_ranges: [],
};

/** The answer of `/v1/whoami`. `access_control` is null until the node has given one. */
export const account = { ...NOBODY, access_control: /** @type {?boolean} */ (null), tokens: false, users: false };

/** The ranges for which the user has the right `read` or `write`. `to` is null if a range has no end. */
export const ranges = right =>
  account[`${right}_ranges`].map(range => ({ from: field(range, 'from'), to: field(range, 'to') }));

const covers = (right, first, end) =>
  ranges(right).some(({ from, to }) => from <= first && (to === null || (end !== null && end <= to)));

/** Does the user have the right for all keys with a prefix? */
export const may = (right, prefix) => covers(right, prefix, prefixEnd(prefix));

export const mayKey = (right, key) => covers(right, key, `${key}\0`);

/** The prefix with which a view starts. */
export const firstPrefix = () => (may('read', '') ? '' : fromText(account.read[0] ?? ''));

function show(caller) {
  Object.assign(account, caller);
  const quiet = { kind: 'quiet' };
  fill(document.getElementById('account'),
    account.name && h('a', { href: href('users', { tab: 'account' }) }, showKey(fromText(account.name))),
    token() ? button('Sign out', signOut, quiet) : account.tokens && button('Sign in', () => signIn(), quiet));
}

export async function identify() {
  show(await get('v1/whoami'));
}

/** Loads the page anew, so that nothing of the previous user remains. The address can name that user's keys. */
function startOver() {
  history.replaceState(null, '', location.hash.replace(/\?.*/, '') || '#');
  location.reload();
}

function signOut() {
  setToken(null);
  startOver();
}

const isSigningIn = () => document.querySelector('dialog[aria-label="Sign in"]');

function typedToken(text) {
  if (!/^\s*[!-~]+\s*$/.test(text)) throw new Error('This is not a token. Enter the user for a password.');
  return text.trim();
}

/**
 * Asks for a login. The page is empty meanwhile, and only the same user gets it back, with any unsaved text.
 * @param {string} [reason]
 * @param {?string} [previous] The user whose data the page shows.
 */
export function signIn(reason, previous = account.name) {
  if (isSigningIn()) return;
  const user = input({ autocomplete: 'username', autocapitalize: 'none' });
  const secret = input({ type: 'password', required: true, autocomplete: 'current-password' });
  const page = putAside();
  const { element } = dialog({
    heading: 'Sign in',
    content: [
      reason && h('div.notice.warn', sentence(reason)),
      labelled('User', user),
      labelled('Password or token', secret),
      h('p.hint', 'A token needs no user. This tab stays signed in until it is closed.'),
      page.hasDialogs && h('p.hint', 'Unsaved input is kept only if the same user signs in again.'),
    ],
    action: 'Sign in',
    async submit() {
      setToken(null);
      if (user.value) await logIn(user.value, secret.value);
      else setToken(typedToken(secret.value));
      await identify();
      // The dialog can be cancelled while its request is on the way.
      if (!element.open) go();
    },
  });
  element.addEventListener('close', () => {
    if (previous !== null && previous !== account.name) {
      page.discard();
      startOver();
    } else if (page.hasDialogs) page.restore();
    else go();
  });
}

session.addEventListener('unauthenticated', ({ detail }) => {
  const previous = account.name;
  setToken(null);
  show({ ...NOBODY, tokens: true });
  signIn(detail, previous);
});

// The browser's Back can bring up the page as an earlier user has left it.
addEventListener('pageshow', ({ persisted }) => persisted && location.reload());
