// Reports about background work, whose failures have no caller to throw to.

import { debuglog } from 'node:util';

/** The part of `console` that the library uses. The loggers of pino and winston have it too. */
export interface Logger {
  /** An attempt at one node has failed. */
  debug(message: string): void;
  /** Something that had a warning works again, or a renewed certificate is in use. */
  info(message: string): void;
  /** A lease is lost, a mirror is refused, or background work keeps failing. */
  warn(message: string): void;
}

const debug = debuglog('raftkv');

export const DEFAULT_LOGGER: Logger = {
  debug: message => debug('%s', message),
  info: message => debug('%s', message),
  warn: message => console.warn(`raftkv: ${message}`),
};
