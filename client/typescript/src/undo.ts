// An undo fixes its revisions, and then sends its pages. With fixed revisions, a page is safe to repeat.

import type { Integer } from './documents.js';
import { messageOf, OutcomeUnknown, RaftkvError } from './errors.js';
import { bounds, checkStart, fromJson, toJson, toKey, type Data, type Fields, type Keys } from './keys.js';
import type { CallOptions } from './options.js';
import { serializable } from './records.js';
import type { Request, Transport } from './transport.js';

/** A key, a prefix, or the changes of revisions such as `42n` or `'7,9-12'`, which a key or prefix can narrow. */
export type UndoSubject =
  Data | { key: Data } | { prefix: Data } | { revisions: bigint | string; key?: Data; prefix?: Data };

export interface UndoOptions extends CallOptions {
  /** Goes back to the state at this revision. */
  toRevision?: bigint;
  /** Goes back to the state of this long ago. */
  agoMs?: number;
  /** The last revision to take back. A key that has changed again since is skipped. Default: the latest. */
  untilRevision?: bigint;
  /** Writes the keys. Default: a dry run. */
  apply?: boolean;
  /** Also overwrites the keys that have changed again since. */
  force?: boolean;
  /** Confirms an empty prefix with `toRevision` or `agoMs`. Only a dry run works without that. */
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
  /** The action for each key that the revisions have changed. */
  actions: ReadonlyMap<string, UndoAction>;
  /** The keys that a client has changed and that are not put back. The undo has fully succeeded only without any. */
  unrestored: readonly string[];
  /** The revisions that the undo has written, if any. Pass them as `revisions` to take it back. */
  revisionsWritten: string;
  /** Whether the undo fits into one transaction. */
  atomic: boolean;
  /** Whether the undo covers only the keys that this client may read and write. */
  limited: boolean;
}

interface UndoneJson {
  to_revision: Integer;
  until_revision: Integer;
  revision: Integer;
  revisions_written?: string;
  unrestored?: number;
  atomic?: boolean;
  limited?: boolean;
  keys: { key?: string; key_base64?: string; action: UndoAction; unrestored?: boolean }[];
  cursor: string | null;
}

/** The fields of a request that say which changes are taken back. */
type Changes = { revisions: string } | { to_revision: bigint; until_revision: bigint; all?: boolean };

const SKIPPED: readonly UndoAction[] = ['conflict', 'leased', 'expired'];

export async function undo(transport: Transport, subject: UndoSubject, options: UndoOptions): Promise<Undone> {
  const { apply = false, force, signal } = options;
  const [fields, changes] = await changesOf(transport, subject, options);
  const undoing = { ...toJson(fields), ...changes, apply, force };
  const request: Request = { method: 'POST', path: '/v1/undo', isRepeatableWrite: apply, signal };
  const [actions, unrestored, written] = [new Map<string, UndoAction>(), [] as string[], [] as string[]];
  for (let cursor: string | undefined; ;) {
    let page: UndoneJson;
    try {
      page = await transport.call<UndoneJson>({ ...request, body: { ...undoing, cursor } });
    } catch (cause) {
      throw cause instanceof OutcomeUnknown || (apply && cursor) ? incomplete(changes, cause) : cause;
    }
    for (const entry of page.keys) {
      const key = toKey(fromJson(entry.key, entry.key_base64));
      actions.set(key, entry.action);
      // A node of 0.8 does not tell which of the skipped keys count.
      if (page.unrestored === undefined ? SKIPPED.includes(entry.action) : entry.unrestored) unrestored.push(key);
    }
    if (page.revisions_written) written.push(page.revisions_written);
    if (page.cursor === null) {
      return serializable({
        applied: apply,
        toRevision: BigInt(page.to_revision),
        untilRevision: BigInt(page.until_revision),
        revision: BigInt(page.revision),
        actions,
        unrestored,
        revisionsWritten: written.join(','),
        atomic: page.atomic ?? !cursor,
        limited: page.limited ?? false,
      });
    }
    cursor = page.cursor;
  }
}

function incomplete(changes: Changes, cause: unknown): OutcomeUnknown {
  const same =
    'revisions' in changes
      ? `revisions '${changes.revisions}'`
      : `toRevision ${changes.to_revision} and untilRevision ${changes.until_revision}`;
  const code = cause instanceof RaftkvError ? cause.code : undefined;
  return new OutcomeUnknown(`the undo may be incomplete; repeat it with ${same}: ${messageOf(cause)}`, code, { cause });
}

async function changesOf(transport: Transport, subject: UndoSubject, options: UndoOptions): Promise<[Fields, Changes]> {
  if (!hasRevisions(subject)) {
    const fields = fieldsOf(subject);
    if (options.apply) checkStart(fields, options.all);
    const [to, until] = await revisionsOf(transport, fields, options);
    const all = options.apply === true && fields.prefix?.length === 0;
    return [fields, { to_revision: BigInt(to), until_revision: BigInt(until), ...(all && { all }) }];
  }
  if ((options.toRevision ?? options.agoMs ?? options.untilRevision) !== undefined) {
    throw new TypeError('give either revisions, or toRevision, agoMs and untilRevision');
  }
  const { revisions, ...keys } = subject;
  return [Object.keys(keys).length === 0 ? {} : fieldsOf(keys as Keys), { revisions: String(revisions) }];
}

function hasRevisions(subject: unknown): subject is { revisions: bigint | string } {
  return subject instanceof Object && 'revisions' in subject;
}

function fieldsOf(keys: Keys): Fields {
  const fields = bounds(keys);
  if (fields.from) throw new TypeError('an undo takes a key or { prefix }, not { from, to }');
  return fields;
}

/** Without `toRevision` and `agoMs`, the last change of the key is meant. */
async function revisionsOf(transport: Transport, fields: Fields, options: UndoOptions): Promise<[Integer, Integer]> {
  const { toRevision, agoMs, untilRevision, signal } = options;
  if (toRevision !== undefined || agoMs !== undefined) {
    const ago = agoMs === undefined ? undefined : `${Math.round(agoMs)}ms`;
    const query = { ...fields, from_revision: toRevision, ago, to_revision: untilRevision, limit: 1 };
    const request: Request = { method: 'GET', path: '/v1/diff', query, signal };
    const diff = await transport.call<{ from_revision: Integer; to_revision: Integer }>(request);
    return [diff.from_revision, diff.to_revision];
  }
  if (!fields.key) throw new TypeError('the undo of a prefix needs revisions, toRevision or agoMs');
  const body = { ...toJson(fields), until_revision: untilRevision };
  const dryRun = await transport.call<UndoneJson>({ method: 'POST', path: '/v1/undo', body, signal });
  return [dryRun.to_revision, dryRun.until_revision];
}
