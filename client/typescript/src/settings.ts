// Endpoints, TLS and logins, from options or from the variables of kvctl. No message repeats a secret.

import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { createSecureContext, type SecureContext } from 'node:tls';

import { checkOptions } from './arguments.js';
import { Certificates } from './certificates.js';
import { messageOf } from './errors.js';
import { DEFAULT_LOGGER, type Logger } from './log.js';

/** A missing option comes from kvctl's variable, such as `KVCTL_ENDPOINTS` or `KVCTL_TOKEN_FILE`. */
export interface ClientOptions {
  /** The URLs of the nodes' HTTP ports, or one URL that leads to all nodes. Default: those of `raftkv dev`. */
  endpoints?: string | string[];
  /** The limit of each request with its retries. Default: 10 s. */
  timeoutMs?: number;
  token?: string;
  /** A file with the token. It is read for each request. */
  tokenFile?: string;
  user?: string;
  password?: string;
  /** Sends the token or password to other machines without TLS. Only for a network that nobody else can read. */
  trustedNetwork?: boolean;
  /** A PEM file with the trusted authorities. */
  tlsCa?: string;
  /** A PEM file with the certificate of the client. The three PEM files are read again when they change. */
  tlsCert?: string;
  /** A PEM file with its private key. */
  tlsKey?: string;
  /** Receives reports about background work. Default: warnings go to `console`, the rest to `NODE_DEBUG=raftkv`. */
  logger?: Logger;
  /** @internal */
  variables?: NodeJS.ProcessEnv;
}

export interface Settings {
  urls: string[];
  hasDefaultUrls: boolean;
  timeoutMs: number;
  log: Logger;
  certificates: Certificates | undefined;
  login: Login | undefined;
  isLoginReplaceable: boolean;
  isNetworkTrusted: boolean;
}

interface Login {
  /** Returns the header field `Authorization` for the next request. */
  field(): string;
  isFromFile: boolean;
}

const OPTIONS =
  'endpoints timeoutMs token tokenFile user password trustedNetwork tlsCa tlsCert tlsKey logger'.split(' ');

const LOCAL_NODES = 'http://localhost:8080,http://localhost:8081,http://localhost:8082';

/** A longer timer of Node.js fires at once. */
const LONGEST_MS = 2 ** 31 - 1;

export function settingsOf(options: ClientOptions): Settings {
  if (typeof options !== 'object' || Array.isArray(options)) {
    throw new TypeError("the options must be an object, such as { endpoints: 'http://localhost:8080' }");
  }
  checkOptions('Client', { ...options, variables: undefined }, OPTIONS);
  const log = options.logger ?? DEFAULT_LOGGER;
  if ([log.debug, log.info, log.warn].some(method => typeof method !== 'function')) {
    throw new TypeError('the logger must have the methods debug, info and warn, as `console` has');
  }
  const urls = endpointsOf(options);
  const timeoutMs = duration('timeoutMs', options.timeoutMs ?? 10_000);
  const certificates = tlsOf(urls, options, log);
  const login = loginOf(options);
  // Without a token or a password, the certificate is the login.
  const isLoginReplaceable = login?.isFromFile ?? Boolean(options.tlsCert ?? variable('TLS_CERT', options));
  const hasDefaultUrls = (options.endpoints ?? variable('ENDPOINTS', options)) === undefined;
  const isNetworkTrusted = trustsNetwork(options);
  return { urls, hasDefaultUrls, timeoutMs, log, certificates, login, isLoginReplaceable, isNetworkTrusted };
}

function trustsNetwork(options: ClientOptions): boolean {
  const { trustedNetwork = /^(true|1)$/i.test(variable('TRUSTED_NETWORK', options) ?? '') } = options;
  // The text 'false' must not turn it on.
  if (typeof trustedNetwork !== 'boolean') throw new TypeError('trustedNetwork must be true or false');
  return trustedNetwork;
}

function variable(name: string, { variables = process.env }: ClientOptions): string | undefined {
  return variables[`KVCTL_${name}`] || undefined;
}

export function duration(name: string, ms: number, least = 1): number {
  if (!(ms >= least && ms <= LONGEST_MS))
    throw new TypeError(`${name} must be from ${least} to ${LONGEST_MS}, not ${ms}`);
  return ms;
}

function endpointsOf(options: ClientOptions): string[] {
  // An empty variable is a slip in a script, and must not select the local cluster.
  const { variables = process.env, endpoints = variables.KVCTL_ENDPOINTS ?? LOCAL_NODES } = options;
  const list = typeof endpoints === 'string' ? endpoints.split(',') : endpoints;
  const urls = list.map(url => url.trim().replace(/\/+$/, ''));
  if (!urls.some(Boolean)) {
    throw new TypeError('the list of endpoints is empty: name at least one, such as http://localhost:8080');
  }
  if (urls.includes('')) throw new TypeError('the list of endpoints has an empty entry: remove the extra comma');
  if (urls.some(url => url.includes('@'))) {
    throw new TypeError('an endpoint contains a login: remove it, and pass user and password, or a token');
  }
  const wrong = urls.find(url => !isUrl(url));
  if (wrong !== undefined) {
    const hasTls = options.tlsCa ?? options.tlsCert ?? variable('TLS_CA', options) ?? variable('TLS_CERT', options);
    const meant = [...new Set(urls.map(url => urlMeantBy(url, hasTls ? 'https' : 'http')))].join(',');
    const setting = options.endpoints === undefined ? 'KVCTL_ENDPOINTS=' : '';
    throw new TypeError(
      `the endpoint '${wrong}' is no URL: name the HTTP port of each node. With the default ports, write ` +
        `${setting}${meant}, which kvctl accepts too`,
    );
  }
  return [...new Set(urls)];
}

function isUrl(text: string): boolean {
  return /^https?:\/\/[^\s?#]+$/.test(text) && URL.canParse(text);
}

/** kvctl also takes the native port. By convention, the nodes at 7001 and 7002 serve HTTP at 8080 and 8081. */
function urlMeantBy(endpoint: string, scheme: string): string {
  if (isUrl(endpoint)) return endpoint;
  const [, host = 'HOST', digits = '7001'] = /^([\w.-]+|\[[\w:.]+\])(?::(\d{1,5}))?$/.exec(endpoint) ?? [];
  const port = Number(digits);
  return `${scheme}://${host}:${port >= 7001 && port <= 7009 ? port - 7001 + 8080 : port}`;
}

function tlsOf(endpoints: string[], options: ClientOptions, log: Logger): Certificates | undefined {
  const { tlsCa = variable('TLS_CA', options) } = options;
  const { tlsCert = variable('TLS_CERT', options), tlsKey = variable('TLS_KEY', options) } = options;
  if (!tlsCa && !tlsCert && !tlsKey) return undefined;
  const plain = endpoints.find(url => url.startsWith('http:'));
  if (plain)
    throw new TypeError(`TLS is configured, but ${plain} does not use it: name endpoints that begin with https://`);
  if (!tlsCert !== !tlsKey) {
    throw new TypeError('a client certificate needs both tlsCert and tlsKey (KVCTL_TLS_CERT and KVCTL_TLS_KEY)');
  }
  // The program can change its directory before a file is read again.
  const files = [tlsCa, tlsCert, tlsKey].map(file => file && resolve(file));
  const given = files.filter((file): file is string => Boolean(file));
  return new Certificates(given, () => secureContextOf(files), log);
}

function secureContextOf([tlsCa, tlsCert, tlsKey]: (string | undefined)[]): SecureContext {
  const ca = pem('tlsCa (KVCTL_TLS_CA)', tlsCa);
  const cert = pem('tlsCert (KVCTL_TLS_CERT)', tlsCert);
  const key = pem('tlsKey (KVCTL_TLS_KEY)', tlsKey);
  try {
    return createSecureContext({ ca, cert, key });
  } catch (error) {
    throw new TypeError(`tlsCert and tlsKey are not a certificate with its key: ${messageOf(error)}`);
  }
}

function pem(setting: string, file: string | undefined): string | undefined {
  const text = file ? read(setting, file) : undefined;
  if (text?.includes('-----BEGIN') === false) throw new TypeError(`${setting} does not name a PEM file`);
  return text;
}

function loginOf(options: ClientOptions): Login | undefined {
  let { token, tokenFile, user } = options;
  const given = [token, tokenFile, user].filter(setting => setting !== undefined).length;
  if (given > 1) throw new TypeError('token, tokenFile and user exclude each other: give one');
  if (given === 0) {
    user = variable('USER', options);
    if (options.password === undefined) {
      [token, tokenFile] = [variable('TOKEN', options), variable('TOKEN_FILE', options)];
    }
  }
  let field: string;
  if (token !== undefined || tokenFile !== undefined) {
    if (token === undefined && tokenFile !== undefined) {
      return { field: fromFile(resolve(tokenFile)), isFromFile: true };
    }
    field = bearer(token ?? '');
  } else if (user !== undefined) {
    field = basic(user, options);
  } else if (options.password !== undefined) {
    throw new TypeError('the password has no user: pass user, or set KVCTL_USER');
  } else {
    return undefined;
  }
  return { field: () => field, isFromFile: false };
}

function bearer(token: string): string {
  if (!/^[!-~]+$/.test(token.trim())) {
    throw new TypeError('the token is empty or has invalid characters: use the output of `kvctl token issue`');
  }
  return `Bearer ${token.trim()}`;
}

function basic(user: string, options: ClientOptions): string {
  let { password = variable('PASSWORD', options) } = options;
  const file = variable('PASSWORD_FILE', options);
  if (file) password ??= read('the password file', file).split(/\r?\n/)[0];
  if (password === undefined && !user.includes(':')) {
    throw new TypeError('the user has no password: pass one, or set KVCTL_PASSWORD or KVCTL_PASSWORD_FILE');
  }
  return `Basic ${Buffer.from(password === undefined ? user : `${user}:${password}`).toString('base64')}`;
}

function fromFile(file: string): () => string {
  let field = bearer(read('the token file', file));
  return () => {
    try {
      field = bearer(read('the token file', file));
    } catch {
      // The last token stays in use while the file is replaced.
    }
    return field;
  };
}

function read(setting: string, file: string): string {
  try {
    return readFileSync(file, 'utf8').replace(/^\ufeff/, '');
  } catch (error) {
    // The name is left out, since it is the secret itself if two settings were confused.
    throw new TypeError(`${setting} cannot be read: ${(error as NodeJS.ErrnoException).code}`);
  }
}
