// Sign-in, and the rights of the user. They only decide which actions are offered; the server enforces them.

import { get, session, setToken, token } from './api.js';
import { fromText } from './bytes.js';
import { button, dialog, fill, go, h, input, labelled, sentence } from './dom.js';

const NOBODY = { name: null, admin: false, read: [], write: [] };

/** The answer of `/v1/whoami`. */
export const account = { ...NOBODY };

/** Does the user have the right `read` or `write` for a key, or for all keys with a prefix? */
export const may = (right, key) => account.admin || account[right].some(prefix => key.startsWith(fromText(prefix)));

/** The prefix with which a view starts. */
export const firstPrefix = () => (may('read', '') ? '' : fromText(account.read[0] ?? ''));

function show(caller) {
  Object.assign(account, caller);
  const quiet = { kind: 'quiet' };
  fill(document.getElementById('account'), account.name,
    token() ? button('Sign out', signOut, quiet) : account.tokens && button('Sign in', () => signIn(), quiet));
}

export async function identify() {
  show(await get('v1/whoami'));
}

function signOut() {
  setToken(null);
  location.reload();
}

const isSigningIn = () => document.querySelector('dialog input[type=password]');

export function signIn(reason) {
  if (isSigningIn()) return;
  const text = input({ type: 'password', required: true, pattern: '\\s*[!-~]+\\s*' });
  const isEditing = document.querySelector('dialog');
  dialog({
    heading: 'Sign in',
    content: [
      reason && h('div.notice.warn', sentence(reason)),
      labelled('Token', text),
      h('p.hint', 'An administrator creates tokens with kvctl token. This tab keeps yours until it is closed.'),
    ],
    action: 'Sign in',
    async submit() {
      setToken(text.value.trim());
      await identify();
      // Reloading the view would close an editor with unsaved text.
      if (!isEditing) go();
    },
  });
}

session.addEventListener('unauthenticated', ({ detail }) => {
  setToken(null);
  show({ ...NOBODY, tokens: true });
  signIn(detail);
});
