// HTTP requests, and their repetition at one node after another.

import { once } from 'node:events';
import * as http from 'node:http';
import * as https from 'node:https';
import { buffer } from 'node:stream/consumers';
import type { SecureContext, TLSSocket } from 'node:tls';

import { Attempts, Failure, failureOf } from './attempts.js';
import { isError, parse, stringify } from './documents.js';
import { messageOf, OutcomeUnknown, RaftkvError, Refused, Unavailable } from './errors.js';
import type { Login } from './settings.js';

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
  lastEventId?: string;
  signal?: AbortSignal;
}

/** Further calls wait, so that a burst does not use up the connections of a node. */
const PARALLEL_CALLS = 64;
/** Time after a call for which its key is kept, because an attempt can still be under way. */
const LATE_ATTEMPT_SECONDS = 300;
const MAX_KEY_SECONDS = 86_400;

export class Transport {
  readonly #http = new http.Agent({ keepAlive: true });
  readonly #https: https.Agent;
  readonly #login: Login | undefined;
  /** Each function starts a waiting call. */
  readonly #waiting = new Set<() => void>();
  #running = 0;
  #isClosed = false;

  constructor(
    readonly nodes: string[],
    readonly timeoutMs: number,
    secureContext: SecureContext | undefined,
    login: Login | undefined,
  ) {
    this.#https = new https.Agent({ keepAlive: true, secureContext });
    this.#login = login;
  }

  /** Refuses all further requests but revocations, and closes the connections after those. */
  async close(revoke: () => Promise<unknown>): Promise<void> {
    this.#isClosed = true;
    await revoke();
    this.#http.destroy();
    this.#https.destroy();
  }

  /** Repeats a request until the time-out. */
  async call<T>(request: Request): Promise<T> {
    const attempts = new Attempts(this.nodes, this.timeoutMs);
    if (this.#running < PARALLEL_CALLS) this.#running++;
    else await this.#turn(attempts.lastStart - performance.now(), request.signal);
    try {
      return await this.repeat<T>(attempts, request);
    } finally {
      const [next] = this.#waiting;
      if (next) next();
      else this.#running--;
    }
  }

  /** Like `call`, but ahead of waiting calls, and with the given limits. */
  async repeat<T>(attempts: Attempts, request: Request): Promise<T> {
    let isUncertain = false;
    try {
      for (;;) {
        const { node, limitMs } = attempts.begin();
        try {
          return documentOf(await buffer(this.send(node, request, limitMs))) as T;
        } catch (failure) {
          if (!(failure instanceof Failure)) throw failure;
          isUncertain ||= failure.traits.isUncertain === true;
          request.signal?.throwIfAborted();
          await attempts.failed(node, failure, request.signal);
        }
      }
    } catch (cause) {
      // The refusal of a later attempt says nothing about an earlier one.
      if (!request.idempotencyKey || !isUncertain) throw cause;
      const code = cause instanceof RaftkvError ? cause.code : undefined;
      throw new OutcomeUnknown(`the write may have been applied: ${messageOf(cause)}`, code, { cause });
    }
  }

  /**
   * Makes one attempt, and yields the body of an answer with the status 200. `limitMs` applies to the whole attempt,
   * or to each piece of a stream.
   */
  async *send(node: string, request: Request, limitMs: number, isStream = false): AsyncGenerator<Buffer> {
    const { method, path, query = {}, body, idempotencyKey, isKeyNamed, lastEventId, signal } = request;
    signal?.throwIfAborted();
    if (this.#isClosed && method !== 'DELETE') throw new RaftkvError('the client is closed');
    const keySeconds = Math.min(Math.floor(this.timeoutMs / 1000) + LATE_ATTEMPT_SECONDS, MAX_KEY_SECONDS);
    const headers = {
      ...(body && { 'Content-Type': 'application/json' }),
      ...(idempotencyKey && { 'Idempotency-Key': idempotencyKey }),
      ...(idempotencyKey && !isKeyNamed && { 'Idempotency-TTL': String(keySeconds) }),
      ...(lastEventId && { 'Last-Event-ID': lastEventId }),
      ...(this.#login && { Authorization: this.#login() }),
    };
    const [text, isTls] = [body && stringify(body), node.startsWith('https:')];
    const options = { method, headers, agent: isTls ? this.#https : this.#http };
    const outgoing = (isTls ? https : http).request(`${node}${path}?${encode(query)}`, options);
    let [isSent, isSilence] = [false, false];
    outgoing.on('error', () => undefined);
    outgoing.once('socket', socket => {
      if (socket.connecting) socket.once(isTls ? 'secureConnect' : 'connect', () => (isSent = true));
      else isSent = true;
    });
    const abort = () => outgoing.destroy(new Error('aborted'));
    const arm = () => setTimeout(() => ((isSilence = true), abort()), limitMs);
    let timer = arm();
    signal?.addEventListener('abort', abort);
    try {
      const [response] = (await once(outgoing.end(text), 'response')) as [http.IncomingMessage];
      if (response.statusCode !== 200) throw errorOf(node, response.statusCode ?? 0, await buffer(response));
      for await (const chunk of response) {
        // The time that the reader takes is no silence of the node.
        if (isStream) clearTimeout(timer);
        yield chunk as Buffer;
        if (isStream) timer = arm();
      }
    } catch (error) {
      if (error instanceof Failure || error instanceof Refused) throw error;
      const isDistrust = !isSent && Boolean((outgoing.socket as TLSSocket | null)?.authorizationError);
      let cause = `${isSent ? 'the connection has ended' : 'no connection'}: ${messageOf(error)}`;
      if (isSilence) cause = isSent ? 'no answer in time' : 'no connection in time';
      if (isDistrust)
        cause = `the certificate is not trusted: ${messageOf(error)}; check tlsCa (KVCTL_TLS_CA) and the host name`;
      throw new Failure(cause, { isUncertain: isSent, isSilence, isDistrust });
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener('abort', abort);
    }
  }

  /** Waits until a call that ends hands over its place. */
  #turn(limitMs: number, signal: AbortSignal | undefined): Promise<void> {
    signal?.throwIfAborted();
    return new Promise((resolve, reject) => {
      const end = (error?: Error) => {
        this.#waiting.delete(end);
        clearTimeout(timer);
        signal?.removeEventListener('abort', abort);
        if (error === undefined) resolve();
        else reject(error);
      };
      const abort = () => end(signal?.reason as Error);
      const late = `the call has waited for ${PARALLEL_CALLS} earlier calls until its time-out`;
      const timer = setTimeout(() => end(new Unavailable(late)), limitMs);
      signal?.addEventListener('abort', abort);
      this.#waiting.add(end);
    });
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
