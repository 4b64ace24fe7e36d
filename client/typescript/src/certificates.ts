// Certificate files that can be renewed while the program runs, and advice for a certificate that is refused.

import { statSync } from 'node:fs';
import type { SecureContext } from 'node:tls';

import { messageOf } from './errors.js';
import type { Logger } from './log.js';

const REFUSED = 'the server refuses the local certificate: its log names the cause';

/** The TLS alerts with which a node refuses a client, by their numbers in section 6 of RFC 8446. */
const ALERTS: Record<string, string> = {
  42: REFUSED,
  43: REFUSED,
  44: 'the local certificate has been revoked: put a new one into tlsCert (KVCTL_TLS_CERT)',
  45: 'the local certificate has expired: renew it with `kvctl certificate client NAME --renew`',
  46: REFUSED,
  48: 'the server does not trust the authority of the local certificate: check tlsCert (KVCTL_TLS_CERT)',
  51: REFUSED,
  116:
    'the server requires a client certificate: set tlsCert and tlsKey (KVCTL_TLS_CERT and KVCTL_TLS_KEY); ' +
    'a token alone needs a server with --tls-client-certificates optional',
};

/**
 * Returns the cure if a node has refused the client's certificate. In TLS 1.3 that alert arrives after the handshake
 * seemed complete and the request was written, but the node has read none of the request.
 */
export function refusalOfCertificate(error: unknown): string | undefined {
  const number = /SSL alert number (\d+)/.exec(messageOf(error))?.[1];
  return number === undefined ? undefined : ALERTS[number];
}

export class Certificates {
  readonly #files: string[];
  readonly #load: () => SecureContext;
  readonly #log: Logger;
  #stamp: string;
  #context: SecureContext;

  /** `load` reads the files, and throws if they cannot be used. */
  constructor(files: string[], load: () => SecureContext, log: Logger) {
    this.#files = files;
    this.#load = load;
    this.#log = log;
    // The stamp comes first, so that a change during the reading is noticed next time.
    this.#stamp = files.map(stampOf).join();
    this.#context = load();
  }

  /** Returns the context of the last files that could be used. It is the same object until they change. */
  current(): SecureContext {
    const stamp = this.#files.map(stampOf).join();
    if (stamp === this.#stamp) return this.#context;
    this.#stamp = stamp;
    try {
      this.#context = this.#load();
      this.#log.info('the certificate files have changed, and new connections use them');
    } catch (error) {
      // A renewal replaces two files, so for a moment the certificate does not match the key.
      this.#log.warn(`the previous certificate stays in use, because the files have changed: ${messageOf(error)}`);
    }
    return this.#context;
  }
}

function stampOf(file: string): string {
  try {
    const stats = statSync(file);
    // A pipe, such as the `<(...)` of a shell, can be read only once.
    return stats.isFile() ? `${stats.ino} ${stats.size} ${stats.ctimeMs}` : 'no file';
  } catch {
    return 'missing';
  }
}
