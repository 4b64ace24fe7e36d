// The conditions, operations and results of transactions.

import { checkOptionsOfOp } from './arguments.js';
import type { BranchJson } from './documents.js';
import { bounds, boundsOfDelete, keyBytes, toBytes, toJson, type Data, type Keys } from './keys.js';
import { KeyValue, serializable } from './records.js';

export type Relation = '=' | '!=' | '<' | '>';

/** The end of a key. A write without one of these options removes the key's time to live and lease. */
export interface Lifetime {
  ttlMs?: number;
  /** The id of a lease. */
  lease?: string;
  keepLifetime?: boolean;
}

export const LIFETIME = ['ttlMs', 'lease', 'keepLifetime'];

/** A condition of a transaction. */
export class Check {
  readonly #json: object;

  private constructor(keys: Keys, test: object) {
    this.#json = { ...toJson(bounds(keys)), ...test };
  }

  /** The key exists. */
  static exists(keys: Keys): Check {
    return new Check(keys, { exists: true });
  }

  /** No such key exists. */
  static absent(keys: Keys): Check {
    return new Check(keys, { exists: false });
  }

  /** Compares the value, byte by byte. */
  static value(keys: Keys, relation: Relation, value: Data): Check {
    return new Check(keys, { relation, ...toJson({ value: toBytes(value) }) });
  }

  /** Compares the number of writes since the key was created. */
  static version(keys: Keys, relation: Relation, version: bigint): Check {
    return new Check(keys, { relation, version });
  }

  /** Compares the revision that created the key. A missing key has 0. */
  static createRevision(keys: Keys, relation: Relation, revision: bigint): Check {
    return new Check(keys, { relation, create_revision: revision });
  }

  /** Compares the revision that last changed the key. A missing key has 0. */
  static modRevision(keys: Keys, relation: Relation, revision: bigint): Check {
    return new Check(keys, { relation, mod_revision: revision });
  }

  /** @internal */
  toJSON(): object {
    return this.#json;
  }
}

/** An operation of a transaction. A transaction can write each key only once. */
export class Op {
  readonly #json: object;

  private constructor(json: object) {
    this.#json = json;
  }

  /** Sets a key. */
  static put(key: Data, value: Data, options: Lifetime = {}): Op {
    checkOptionsOfOp('Op.put', options, LIFETIME);
    const { ttlMs, lease, keepLifetime } = options;
    const lifetime = {
      ttl_seconds: ttlMs === undefined ? undefined : ttlMs / 1000,
      lease,
      keep_lifetime: keepLifetime,
    };
    return new Op({ put: { ...toJson({ key: keyBytes(key), value: toBytes(value) }), ...lifetime } });
  }

  /** Sets a key to the JSON of a value. */
  static putJson(key: Data, value: unknown, options: Lifetime = {}): Op {
    return Op.put(key, jsonText(value), options);
  }

  /** Deletes a key or a range. A range whose prefix or start is empty needs `all`. */
  static delete(keys: Keys): Op;
  static delete(keys: Keys, options: { all?: boolean }): Op;
  static delete(keys: Keys, argument?: unknown): Op {
    const options: { all?: boolean } = optionsIn(argument);
    checkOptionsOfOp('Op.delete', options, ['all']);
    return new Op({ delete: toJson(boundsOfDelete(keys, options.all)) });
  }

  /** Adds to the decimal number in a key. A missing key counts as 0. */
  static increment(key: Data, by?: bigint | number): Op;
  static increment(key: Data, by: bigint | number = 1, surplus?: unknown): Op {
    checkOptionsOfOp('Op.increment', { ...optionsIn(by), ...optionsIn(surplus) }, []);
    return new Op({ increment: { ...toJson({ key: keyBytes(key) }), by } });
  }

  /** Reads a key or a range, with the changes of earlier operations. */
  static get(keys: Keys, options: { limit?: number } = {}): Op {
    checkOptionsOfOp('Op.get', options, ['limit']);
    return new Op({ get: { ...toJson(bounds(keys)), limit: options.limit } });
  }

  /** @internal */
  toJSON(): object {
    return this.#json;
  }
}

/** Plain JavaScript can pass options to a call that has none. The index from `keys.map(Op.delete)` is no option. */
function optionsIn(argument: unknown): object {
  return typeof argument === 'object' && argument !== null ? argument : {};
}

/** The result of an operation. */
export interface OpResult {
  /** The records of a `get`. */
  records: KeyValue[];
  /** The number of keys that a `delete` has deleted, or that the range of a `get` has. */
  count: number;
  /** The new number of an `increment`. */
  value: bigint;
}

/** The result of a transaction. */
export interface TxnResult {
  /** Whether all checks held. */
  succeeded: boolean;
  revision: bigint;
  /** One result for each operation that was run. */
  results: OpResult[];
}

export function resultsOf(branch: BranchJson): OpResult[] {
  return branch.results.map(result =>
    serializable({
      records: result.get?.kvs.map(kv => new KeyValue(kv)) ?? [],
      count: result.get?.count ?? result.delete?.deleted ?? 0,
      value: BigInt(result.increment?.value ?? 0),
    }),
  );
}

export function jsonText(value: unknown): string {
  const text = JSON.stringify(value, unlessPromise) as string | undefined;
  if (text === undefined) throw new TypeError(`JSON has no form for a value of the type ${typeof value}`);
  return text;
}

/** A forgotten `await` would replace the stored value with `{}`. */
function unlessPromise(_: string, value: unknown): unknown {
  if (typeof (value as Partial<PromiseLike<unknown>> | null | undefined)?.then !== 'function') return value;
  throw new TypeError('JSON has no form for a promise: await it first');
}
