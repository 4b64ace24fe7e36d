// HTTP requests, and their repetition at one node after another.

import { once, setMaxListeners } from 'node:events';
import * as http from 'node:http';
import * as https from 'node:https';
import type { Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';
import type { TLSSocket } from 'node:tls';

import { Attempts, Failure, failureOf } from './attempts.js';
import { refusalOfCertificate } from './certificates.js';
import { isError, parse, stringify } from './documents.js';
import { Endpoint, type Route } from './endpoint.js';
import { Closed, messageOf, OutcomeUnknown, RaftkvError, Refused } from './errors.js';
import { Home } from './home.js';
import { Limiter } from './limiter.js';
import type { Logger } from './log.js';
import type { Settings } from './settings.js';

export type Query = Record<string, Buffer | string | number | bigint | boolean | undefined>;

export interface Request {
  method: 'GET' | 'POST' | 'DELETE';
  path: string;
  query?: Query;
  body?: object;
  /** Only writes have one. */
  idempotencyKey?: string;
  /** The caller has chosen the key, so it must outlast the call. */
  isKeyNamed?: boolean;
  /** A write that is safe to repeat without a key. */
  isRepeatableWrite?: boolean;
  lastEventId?: string;
  signal?: AbortSignal;
}

/** Time after a call for which its key is kept, because an attempt can still be under way. */
const LATE_ATTEMPT_SECONDS = 300;
const MAX_KEY_SECONDS = 86_400;
const CLOSED = 'the client is closed';

export class Transport {
  /** In the order of preference, which all calls share. */
  readonly endpoints: Endpoint[];
  readonly timeoutMs: number;
  readonly log: Logger;
  /** Whether the token or the certificate is in a file, where a new one can appear. */
  readonly isLoginReplaceable: boolean;
  readonly #settings: Settings;
  readonly #home: Home;
  readonly #calls = new Limiter();
  readonly #upkeep = new Limiter();
  readonly #outgoing = new Set<http.ClientRequest>();
  readonly #closed = new AbortController();
  #isClosing = false;

  constructor(settings: Settings) {
    this.#home = new Home(this, settings);
    this.endpoints = settings.urls.map(url => new Endpoint(url, this.#home));
    this.timeoutMs = settings.timeoutMs;
    this.log = settings.log;
    this.isLoginReplaceable = settings.isLoginReplaceable;
    this.#settings = settings;
    setMaxListeners(0, this.closed);
  }

  /** Aborts when the client is closed. */
  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  /** Refuses all further requests but revocations, and closes the connections after those. */
  async close(revoke: () => Promise<unknown>): Promise<void> {
    this.#isClosing = true;
    await revoke();
    for (const endpoint of this.endpoints) endpoint.disconnect();
    for (const outgoing of this.#outgoing) outgoing.destroy(new Error(CLOSED));
    this.#closed.abort(new Closed(CLOSED));
  }

  /** Returns the route to the preferred endpoint. */
  route(): Route {
    for (const endpoint of this.endpoints) endpoint.name?.prepare();
    return this.endpoints[0]!.route(this.#settings.certificates?.current());
  }

  /** Repeats a request until the time-out. In a burst of calls, it waits for its turn. */
  call<T>(request: Request, attempts = new Attempts(this, this.timeoutMs)): Promise<T> {
    const waitMs = attempts.lastStart - performance.now();
    return this.#calls.run(waitMs, request.signal, () => this.repeat(attempts, request));
  }

  /** Like `call`, for renewals and revocations. They have a limit of their own, so that no call delays them. */
  upkeep<T>(request: Request, attempts: Attempts): Promise<T> {
    const waitMs = attempts.lastStart - performance.now();
    return this.#upkeep.run(waitMs, request.signal, () => this.repeat(attempts, request));
  }

  /** Like `call`, without waiting for a turn. */
  async repeat<T>(attempts: Attempts, request: Request): Promise<T> {
    let isUncertain = false;
    try {
      for (;;) {
        const { route, limitMs } = attempts.begin();
        try {
          const document = documentOf(await buffer(this.send(route, request, limitMs)));
          attempts.succeeded(request);
          return document as T;
        } catch (error) {
          isUncertain ||= error instanceof Failure && error.traits.isUncertain === true;
          await attempts.failed(route, error, request);
        }
      }
    } catch (cause) {
      // The refusal of a later attempt says nothing about an earlier one.
      if (!(request.idempotencyKey || request.isRepeatableWrite) || !isUncertain) throw cause;
      const code = cause instanceof RaftkvError ? cause.code : undefined;
      throw new OutcomeUnknown(`the write may have been applied: ${messageOf(cause)}`, code, { cause });
    }
  }

  /**
   * Makes one attempt, and yields the body of an answer with the status 200. `limitMs` applies to the whole attempt,
   * or to each piece of a stream.
   */
  async *send(route: Route, request: Request, limitMs: number, isStream = false): AsyncGenerator<Buffer> {
    const { method, path, query = {}, body, signal } = request;
    signal?.throwIfAborted();
    if (this.#isClosing && method !== 'DELETE' && !route.isProbe) throw new Closed(CLOSED);
    const { url, isTls, name, host } = route.endpoint;
    // The addresses of a name are checked in its lookup.
    if (!name && !route.isProbe) this.#home.keepPrivate(route.endpoint, [{ address: host }]);
    const text = body && stringify(body);
    const options = { method, headers: route.isProbe ? {} : this.#headers(request), agent: route.agent };
    const outgoing = (isTls ? https : http).request(`${url}${path}?${encode(query)}`, options);
    this.#outgoing.add(outgoing);
    let [isSent, isSilence] = [false, false];
    outgoing.on('error', () => undefined);
    const abort = () => outgoing.destroy(new Error('aborted'));
    const arm = () => setTimeout(() => ((isSilence = true), abort()), limitMs);
    let timer = arm();
    signal?.addEventListener('abort', abort);
    try {
      const answered = once(outgoing, 'response');
      // Nothing is sent before `end`. Until then, `answered` brings the errors of the connection.
      await Promise.race([answered, this.#connect(outgoing, route)]);
      if (!route.isProbe) {
        // The first survey has a limit of its own. A short attempt would end before it, and leave a node that answers.
        const isSurveying = this.#home.isNew && this.endpoints.length > 1;
        if (isSurveying) clearTimeout(timer);
        await Promise.race([answered, this.#home.admit(route.endpoint, outgoing.socket!, limitMs)]);
        if (isSurveying) timer = arm();
      }
      isSent = true;
      outgoing.end(text);
      const [response] = (await answered) as [http.IncomingMessage];
      if (response.statusCode !== 200) throw errorOf(url, response.statusCode ?? 0, await buffer(response));
      for await (const chunk of response) {
        // The time that the reader takes is no silence of the node.
        if (isStream) clearTimeout(timer);
        yield chunk as Buffer;
        if (isStream) timer = arm();
      }
    } catch (error) {
      if (error instanceof Failure || error instanceof Refused) throw error;
      const cure = refusalOfCertificate(error);
      if (cure) throw new Failure(cure, { isDistrust: true });
      const isDistrust = !isSent && Boolean((outgoing.socket as TLSSocket | null)?.authorizationError);
      let cause = `${isSent ? 'the connection has ended' : 'no connection'}: ${messageOf(error)}`;
      if (isSilence) cause = isSent ? 'no answer in time' : 'no connection in time';
      if (isSilence && name?.isUnknown)
        cause = 'the lookup of the host name has not been answered; check the name servers';
      if (isDistrust)
        cause = `the certificate is not trusted: ${messageOf(error)}; check tlsCa (KVCTL_TLS_CA) and the host name`;
      // A node applies no part of a request. One that refuses a certificate can reset a large upload before its alert.
      const isWhole = isSent && (error as NodeJS.ErrnoException).syscall !== 'write';
      throw new Failure(cause, { isUncertain: isWhole, isSilence, isDistrust });
    } finally {
      if (!isSent) abort();
      clearTimeout(timer);
      signal?.removeEventListener('abort', abort);
      this.#outgoing.delete(outgoing);
    }
  }

  /** Resolves when the request has a connection. */
  async #connect(outgoing: http.ClientRequest, route: Route): Promise<void> {
    const [socket] = (await once(outgoing, 'socket')) as [Socket];
    route.address = socket.remoteAddress;
    if (socket.connecting) {
      socket.once('lookup', (_, address) => (route.address = address));
      socket.once('connect', () => (route.address = socket.remoteAddress));
      await once(socket, route.endpoint.isTls ? 'secureConnect' : 'connect');
    }
  }

  #headers({ body, idempotencyKey, isKeyNamed, lastEventId }: Request): http.OutgoingHttpHeaders {
    const keySeconds = Math.min(Math.floor(this.timeoutMs / 1000) + LATE_ATTEMPT_SECONDS, MAX_KEY_SECONDS);
    const { login } = this.#settings;
    return {
      ...(body && { 'Content-Type': 'application/json' }),
      ...(idempotencyKey && { 'Idempotency-Key': idempotencyKey }),
      ...(idempotencyKey && !isKeyNamed && { 'Idempotency-TTL': String(keySeconds) }),
      ...(lastEventId && { 'Last-Event-ID': lastEventId }),
      ...(login && { Authorization: login.field() }),
    };
  }
}

function encode(query: Query): string {
  const escape = (byte: string) => `%${byte.charCodeAt(0).toString(16).padStart(2, '0')}`;
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== false);
  const pairs = given.map(([name, value]) => {
    const text = Buffer.isBuffer(value) ? value.toString('latin1') : String(value);
    return `${name}=${text.replace(/[^\w.~-]/g, escape)}`;
  });
  return pairs.join('&');
}

function documentOf(body: Buffer): object {
  const document = parse(body.toString());
  if (!document) throw new Failure('the answer is incomplete, or not from raftkv', { isUncertain: true });
  // A listing that fails halfway can have the status 200.
  if (isError(document)) throw failureOf(document);
  return document;
}

function errorOf(node: string, status: number, body: Buffer): Failure | Refused {
  const document = parse(body.toString());
  if (isError(document)) return failureOf(document);
  // A proxy may have forwarded the request before it failed.
  if (status >= 500 || status === 408 || status === 429)
    return new Failure(`status ${status}`, { isUncertain: status >= 500 });
  return new Refused(`${node} has answered with status ${status}, without an error of raftkv: check the endpoint`);
}
