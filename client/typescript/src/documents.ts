// The JSON of the HTTP API.

/** `parse` returns long integers as text. */
export type Integer = number | string;

export interface RecordJson {
  key?: string;
  key_base64?: string;
  value?: string;
  value_base64?: string;
  create_revision: Integer;
  mod_revision: Integer;
  version: Integer;
  lease?: string;
}

export interface ChangeJson extends RecordJson {
  revision: Integer;
  deleted: boolean;
  time?: string;
  author?: string;
}

/** A page of a listing, or of a history. */
export interface PageJson {
  kvs?: RecordJson[];
  changes?: ChangeJson[];
  count: number;
  revision: Integer;
  cursor: string | null;
}

export interface BranchJson {
  succeeded: boolean;
  results: {
    get?: { kvs: RecordJson[]; count: number };
    delete?: { deleted: number };
    increment?: { value: Integer };
    txn?: BranchJson;
  }[];
}

export interface ErrorJson {
  error: string;
  code: string;
}

// A quote after a letter is not escaped, so this matches only the value of a field, and nothing inside a string.
const LONG_INTEGER = /([a-z]":)(-?\d{16,})(?=[,}])/g;

/** Returns `undefined` unless the text is a JSON object. */
export function parse(text: string): object | undefined {
  try {
    const document: unknown = JSON.parse(text.replace(LONG_INTEGER, '$1"$2"'));
    return typeof document === 'object' && document !== null ? document : undefined;
  } catch {
    return undefined;
  }
}

export function stringify(document: object): string {
  return JSON.stringify(document, (name, value: unknown) => {
    // JSON has rounded digits for such a number, or `null`, which the node would take for a missing option.
    if (typeof value === 'number' && !(Math.abs(value) <= Number.MAX_SAFE_INTEGER))
      throw new TypeError(`${name} must not be ${value}: give a number below 2^53, or a bigint`);
    return typeof value === 'bigint' ? value.toString() : value;
  });
}

export function isError(document: object | undefined): document is ErrorJson {
  return document !== undefined && 'error' in document && 'code' in document;
}
