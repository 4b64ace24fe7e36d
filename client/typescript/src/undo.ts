// An undo finds its two revisions, and then sends its pages. With both revisions fixed, a page is safe to repeat.

import type { Integer, PageJson } from './documents.js';
import { messageOf, OutcomeUnknown, RaftkvError, Refused } from './errors.js';
import { checkStart, fromJson, toJson, toKey, type Fields } from './keys.js';
import type { CallOptions } from './options.js';
import { serializable } from './records.js';
import type { Request, Transport } from './transport.js';

export interface UndoOptions extends CallOptions {
  /** Goes back to the state at this revision. */
  toRevision?: bigint;
  /** Goes back to the state of this long ago. */
  agoMs?: number;
  /** The last revision to take back. A key that has changed again since is skipped. Default: the latest. */
  untilRevision?: bigint;
  /** Writes the keys. Default: a dry run. */
  apply?: boolean;
  /** Also overwrites the keys that have changed after `untilRevision`. */
  force?: boolean;
  /** Confirms an empty prefix. Only a dry run works without that. */
  all?: boolean;
}

/** What an undo does with a key. `none` needs no change, and the last three are reasons to skip the key. */
export type UndoAction = 'restore' | 'delete' | 'none' | 'conflict' | 'leased' | 'expired';

/** The result of an undo, or of its dry run. */
export interface Undone {
  applied: boolean;
  toRevision: bigint;
  untilRevision: bigint;
  /** The revision of the store afterwards. */
  revision: bigint;
  /** The action for each key that differs between the two revisions. */
  actions: ReadonlyMap<string, UndoAction>;
}

interface UndoneJson {
  revision: Integer;
  keys: { key?: string; key_base64?: string; action: UndoAction }[];
  cursor: string | null;
}

export async function undo(transport: Transport, fields: Fields, options: UndoOptions): Promise<Undone> {
  const { apply = false, force, signal } = options;
  if (apply) checkStart(fields, options.all);
  const all = apply && fields.prefix?.length === 0 ? true : undefined;
  const [toRevision, untilRevision] = await revisionsOf(transport, fields, options);
  const undoing = { ...toJson(fields), to_revision: toRevision, until_revision: untilRevision, apply, force, all };
  const request: Request = { method: 'POST', path: '/v1/undo', isRepeatableWrite: apply, signal };
  const actions = new Map<string, UndoAction>();
  for (let cursor: string | undefined; ;) {
    let page: UndoneJson;
    try {
      page = await transport.call<UndoneJson>({ ...request, body: { ...undoing, cursor } });
    } catch (cause) {
      if (!(cause instanceof OutcomeUnknown || (apply && cursor))) throw cause;
      const cure = `repeat it with toRevision ${toRevision} and untilRevision ${untilRevision}`;
      const code = cause instanceof RaftkvError ? cause.code : undefined;
      throw new OutcomeUnknown(`the undo may be incomplete; ${cure}: ${messageOf(cause)}`, code, { cause });
    }
    for (const { key, key_base64, action } of page.keys) actions.set(toKey(fromJson(key, key_base64)), action);
    if (page.cursor === null) {
      return serializable({ applied: apply, toRevision, untilRevision, revision: BigInt(page.revision), actions });
    }
    cursor = page.cursor;
  }
}

/** Without `toRevision` and `agoMs`, the last change of the key is meant. */
async function revisionsOf(transport: Transport, fields: Fields, options: UndoOptions): Promise<[bigint, bigint]> {
  const { toRevision, agoMs, untilRevision, signal } = options;
  const read = <T>(path: string, query: Request['query']): Promise<T> =>
    transport.call<T>({ method: 'GET', path, query: { ...fields, ...query, limit: 1 }, signal });
  if (toRevision !== undefined || agoMs !== undefined) {
    const ago = agoMs === undefined ? undefined : `${Math.round(agoMs)}ms`;
    const query = { from_revision: toRevision, ago, to_revision: untilRevision };
    const diff = await read<{ from_revision: Integer; to_revision: Integer }>('/v1/diff', query);
    return [BigInt(diff.from_revision), BigInt(diff.to_revision)];
  }
  if (!fields.key) throw new TypeError('the undo of a prefix needs toRevision or agoMs');
  for (let cursor: string | null | undefined; cursor !== null;) {
    const page: PageJson = await read<PageJson>('/v1/history', { revision: untilRevision, cursor });
    const [last] = page.changes ?? [];
    if (last) return [BigInt(last.revision) - 1n, BigInt(last.revision)];
    cursor = page.cursor;
  }
  throw new Refused(`history has no change of the key '${toKey(fields.key)}'`, 'key_not_found');
}
