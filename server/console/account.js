// Sign-in, and the rights of the user. They only decide which actions are offered; the server enforces them.

import { get, logIn, session, setToken, token } from './api.js';
import { field, folderOf, fromText, prefixEnd, showKey } from './bytes.js';
import { dialog, putAside } from './dialog.js';
import { button, go, h, href, input, labelled, sentence, update } from './dom.js';
import { poll } from './poll.js';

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

/**
 * The parts of a prefix that the user may read, in the order of the keys.
 * @param {string} prefix
 * @returns {import('./cautions.js').Span[]}
 */
export function readableSpans(prefix) {
  const end = prefixEnd(prefix);
  return ranges('read')
    .map(({ from, to }) => ({ from: from > prefix ? from : prefix, to: end === null || (to !== null && to < end) ? to : end }))
    .filter(({ from, to }) => to === null || from < to)
    .sort((a, b) => (a.from < b.from ? -1 : 1));
}

/** The prefix with which a view starts: the innermost folder that has all keys that the user may read. */
export function homePrefix() {
  const spans = readableSpans('');
  const hasAll = end => end === null || (spans.at(-1).to !== null && spans.at(-1).to <= end);
  let folder = folderOf(spans[0]?.from ?? '');
  while (folder && !hasAll(prefixEnd(folder))) folder = folderOf(folder.slice(0, -1));
  return folder;
}

function show(caller) {
  Object.assign(account, caller);
  const quiet = { kind: 'quiet' };
  update(document.getElementById('account'),
    account.name && h('a', { href: href('users', { tab: 'account' }) }, showKey(fromText(account.name))),
    token() ? button('Sign out', signOut, quiet) : account.tokens && button('Sign in', () => signIn(), quiet));
}

/** Each renewal of a login moves its end, which changes no right. */
const rights = () => JSON.stringify({ ...account, expires: null });

const needsLogin = () => account.tokens && !account.name && !account.admin && !account.read_ranges.length;

/** Asks the node for the user's rights, and draws the view anew if they have changed. */
async function checkRights() {
  const sent = token();
  // The rights stay as they are after a failure. The monitor reports its cause.
  const caller = !isSigningIn() && (await get('v1/whoami').catch(() => null));
  if (!caller || isSigningIn()) return;
  if (token() !== sent) return checkRights();
  const [before, neededLogin] = [rights(), needsLogin()];
  show(caller);
  if (rights() !== before) go();
  if (needsLogin() && !neededLogin) signIn();
}

/**
 * Follows the user's rights. Returns after the first attempt to learn them.
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export const followRights = signal => new Promise(resolve => poll(signal, () => checkRights().then(resolve)));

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
      show(await get('v1/whoami'));
    },
  });
  element.addEventListener('close', () => {
    if (previous !== null && previous !== account.name) {
      page.discard();
      startOver();
    } else {
      go();
      page.restore();
    }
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
