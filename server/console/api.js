// Requests to the HTTP API of the node that served the page.

import { field, toQuery } from './bytes.js';

/** Relative, so that the console also works below a path of a proxy. */
const ROOT = new URL('..', import.meta.url);
const READ_TIMEOUT_MS = 10_000;
const WRITE_TIMEOUT_MS = 60_000;
/** A login lasts five minutes, and browsers run the timers of a background tab only once a minute. */
const RENEWAL_MS = 60_000;
const TOKEN = 'raftkv-token';
const RENEWAL_TOKEN = 'raftkv-renewal-token';

/** Dispatches `unauthenticated` when the node refuses the token. */
export const session = new EventTarget();

/** The secret that prolongs a login by password. It is stored only during a reload, so a copy of the storage lacks it. */
let renewalToken = sessionStorage.getItem(RENEWAL_TOKEN);
sessionStorage.removeItem(RENEWAL_TOKEN);
addEventListener('pagehide', () => {
  if (renewalToken) sessionStorage.setItem(RENEWAL_TOKEN, renewalToken);
  // The browser can keep this page, and show it again after the user has signed out.
  renewalToken = null;
});

export const token = () => sessionStorage.getItem(TOKEN);

/** @type {(text: string | null, renewal?: string | null) => void} */
export function setToken(text, renewal = null) {
  renewalToken = renewal;
  if (text) sessionStorage.setItem(TOKEN, text);
  else sessionStorage.removeItem(TOKEN);
}

/** @param {string} reason */
const endLogin = reason => session.dispatchEvent(new CustomEvent('unauthenticated', { detail: reason }));

/** An error of the API. Its code is `unreachable` if the node did not answer. */
export class ApiError extends Error {
  constructor({ error, code }) {
    super(error.replace(/^etcdserver: /, ''));
    this.code = code;
    /** Can the same request have another result in a moment? */
    this.isTemporary = ['unreachable', 'no_leader', 'overloaded', 'outcome_unknown'].includes(code);
    /** Is this the error of a write that may have been applied? */
    this.isUncertain = false;
  }
}

/** @type {Promise<unknown> | undefined} The end of the latest `keepingLogin`. */
let passwordChange;

async function request(target, options) {
  const headers = { ...(token() && !options.isAnonymous && { Authorization: `Bearer ${token()}` }), ...options.headers };
  const response = await fetch(new URL(target, ROOT), { ...options, headers });
  if (response.ok) return response;
  const body = await response.json();
  if (!body.code) throw new Error(`status ${response.status} of a proxy`);
  if (response.status === 401 && !options.method) {
    await passwordChange;
    if (token() && headers.Authorization !== `Bearer ${token()}`) return request(target, options);
  }
  // The user may have entered another token since the request was sent.
  if (response.status === 401 && headers.Authorization === `Bearer ${token()}`) endLogin(body.error);
  throw new ApiError(body);
}

async function json(target, options, silence) {
  try {
    return await (await request(target, options)).json();
  } catch (error) {
    throw error instanceof ApiError ? error : new ApiError({ error: silence, code: 'unreachable' });
  }
}

export const get = (path, parameters = {}) =>
  json(path + toQuery(parameters), { signal: AbortSignal.timeout(READ_TIMEOUT_MS) }, 'The node does not answer.');

/**
 * Sends a change. Requests with the same idempotency key `once` are applied only once.
 * @param {string} method
 * @param {string} target
 * @param {unknown} [body]
 * @param {{ once?: string, timeoutMs?: number }} [options]
 */
export async function send(method, target, body, { once, timeoutMs = WRITE_TIMEOUT_MS } = {}) {
  const headers = once && { 'Idempotency-Key': once };
  try {
    return await json(target, { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(timeoutMs) },
      'The node did not answer. The change may or may not have been applied.');
  } catch (error) {
    error.isUncertain = ['unreachable', 'outcome_unknown'].includes(error.code);
    throw error;
  }
}

/** These calls go without the present token, so that a renewal does not count as a use of the login. */
function requestTokens(path, body) {
  const options = { method: 'POST', body: JSON.stringify(body), signal: AbortSignal.timeout(WRITE_TIMEOUT_MS) };
  return json(path, { ...options, isAnonymous: true }, 'The node does not answer.');
}

/** Exchanges a password for a login that ends unless the page renews it. The page does not keep the password. */
export async function logIn(user, password) {
  const issued = await requestTokens('v1/login', { user, password });
  setToken(issued.token, issued.renewal_token);
}

async function renewLogin() {
  const sent = renewalToken;
  if (!sent) return;
  // The user may sign out, or in again, before the answer comes.
  try {
    const issued = await requestTokens('v1/login/renew', { renewal_token: sent });
    if (renewalToken === sent) setToken(issued.token, issued.renewal_token);
  } catch (error) {
    await passwordChange;
    if (renewalToken === sent && error.code === 'unauthenticated') endLogin(error.message);
  }
}

/** Renews each login by password for as long as the page is open, also while it is hidden. */
export function keepRenewing() {
  renewLogin();
  setInterval(renewLogin, RENEWAL_MS);
}

/**
 * Makes a change that ends the login of this tab, and logs in with the new password. Reads that the node refuses
 * meanwhile are repeated.
 * @param {string} name
 * @param {string} password
 * @param {() => Promise<unknown>} change
 */
export function keepingLogin(name, password, change) {
  const done = change().then(async () => {
    try {
      await logIn(name, password);
    } catch {
      endLogin('The password was changed. Enter the new one.');
    }
  });
  passwordChange = done.catch(() => {});
  return done;
}

/** Follows cursors until the list `name` has `limit` items or ends. A page can be short, or empty. */
export async function collect(path, name, parameters) {
  let page = await get(path, parameters);
  const items = page[name];
  while (page.cursor && items.length < parameters.limit) {
    page = await get(path, { ...parameters, cursor: page.cursor, limit: parameters.limit - items.length });
    items.push(...page[name]);
  }
  return { ...page, [name]: items };
}

/**
 * Keys and bytes below a prefix. The node sends white space while it counts, so the answer has no time limit.
 * With `patienceMs` the count is given up this long after its start, and the result is null.
 */
export async function usage(parameters, signal, patienceMs) {
  const end = new AbortController();
  let timer;
  try {
    const response = await request(`v1/usage${toQuery(parameters)}`, { signal: AbortSignal.any([signal, end.signal]) });
    if (patienceMs) timer = setTimeout(() => end.abort(), patienceMs);
    const body = await response.json();
    if (body.code) throw new ApiError(body);
    return body;
  } catch (error) {
    if (end.signal.aborted) return null;
    throw error instanceof ApiError ? error : new ApiError({ error: 'The node does not answer.', code: 'unreachable' });
  } finally {
    clearTimeout(timer);
  }
}

/** A record with key and value as byte strings. */
export const decoded = record => ({ ...record, key: field(record, 'key'), value: field(record, 'value') });

/** The record of a key, or null. A key in a path would not work with segments such as `..`. */
export async function readKey(key, options) {
  const { kvs } = await get('v1/kv', { from: key, to: `${key}\0`, limit: 1, ...options });
  return kvs.length ? decoded(kvs[0]) : null;
}

export const pause = ms => new Promise(resolve => setTimeout(resolve, ms));

/** Yields server-sent events. `EventSource` cannot send a token, and does not notice a silent node. */
export async function* events(target, { silenceMs, signal }) {
  const end = new AbortController();
  const startTimer = () => setTimeout(() => end.abort(), silenceMs);
  let timer = startTimer();
  try {
    const response = await request(target, { signal: AbortSignal.any([signal, end.signal]) });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = '';
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      clearTimeout(timer);
      timer = startTimer();
      const blocks = (rest + chunk.value).split('\n\n');
      rest = blocks.pop();
      for (const block of blocks) {
        const { id, event, data } = Object.fromEntries(block.split('\n').map(line => line.split(/: (.*)/s)));
        if (event === 'error') throw new ApiError(JSON.parse(data));
        if (event) yield { id, event, data: JSON.parse(data) };
      }
    }
  } finally {
    clearTimeout(timer);
    end.abort();
  }
}
