// Checks for the arguments that a compiler would catch, but plain JavaScript lets through.

/** Names from other libraries, and the options that they mean here. */
const SYNONYMS: Record<string, string[]> = {
  endpoints: ['host', 'hosts', 'url', 'urls', 'servers', 'nodes'],
  user: ['username'],
  to: ['end', 'until', 'rangeend'],
  from: ['start'],
  ifRevision: ['revision', 'modrevision'],
  startRevision: ['revision', 'fromrevision'],
  guard: ['token'],
};

/** Options of other calls that select no keys. Programs for 0.6 can pass them to a delete in a shared object. */
const HARMLESS_IN_DELETE = ['signal', 'ttlMs', 'lease', 'keepLifetime', 'timeoutMs', 'stale', 'reverse', 'keysOnly'];

const warned = new Set<string>();

/** Emits a warning of the process, once for each text. */
export function warnOnce(message: string, type: 'Warning' | 'DeprecationWarning'): void {
  if (warned.has(message)) return;
  warned.add(message);
  process.emitWarning(`raftkv: ${message}`, type);
}

/** Returns the names that have a value in the object, and are not among the known ones. */
export function unknownNames(fields: object, known: readonly string[]): string[] {
  const given = Object.entries(fields).filter(([name, value]) => value !== undefined && !known.includes(name));
  return given.map(([name]) => name);
}

/**
 * Throws for a misspelt option: with `{ ttl: 5 }` in the place of `{ ttlMs: 5000 }`, a key would stay for ever. Any
 * other unknown option gets a warning, because programs for 0.6 could share one object between different calls.
 */
export function checkOptions(call: string, options: object, known: readonly string[]): void {
  const advice = listOf(known);
  if (typeof options !== 'object') {
    return warnOnce(`${call} takes its options as an object, not as a ${typeof options}; ${advice}`, 'Warning');
  }
  for (const name of unknownNames(options, known)) {
    refuseMisspelling(call, options, name, known);
    warnOnce(`${call} has no option '${name}', so it has no effect; ${advice}`, 'Warning');
  }
}

/** Throws for an option that belongs into the first argument, such as the `to` of `delete({ from }, { to })`. */
export function refuseMisplaced(call: string, options: object, fields: readonly string[], advice: string): void {
  const name = unknownNames(options, []).find(given => fields.some(field => isMisspelling(given, field)));
  if (name !== undefined) throw new TypeError(`${call} has no option '${name}': ${advice}`);
}

/** Throws for a condition among the options of an operation, which would run without it. */
export function refuseConditions(call: string, options: object): void {
  refuseMisplaced(call, options, ['guard'], "make it the 'guard' of the transaction, as in transact({ guard, then })");
  const advice = "put a check, such as Check.modRevision(key, '=', revision), into 'when' of the transaction";
  refuseMisplaced(call, options, ['ifRevision', 'when'], advice);
}

/** Like `checkOptions`, but also throws for a name like `dryRun`, which may have been meant to spare keys. */
export function checkOptionsOfDelete(call: string, options: object, known: readonly string[]): void {
  refuseMisplaced(call, options, ['prefix', 'from', 'to', 'limit'], 'only its first argument selects the keys');
  const [name] = typeof options === 'object' ? unknownNames(options, [...known, ...HARMLESS_IN_DELETE]) : [];
  if (name === undefined) return checkOptions(call, options, known);
  refuseMisspelling(call, options, name, known);
  throw new TypeError(`${call} has no option '${name}', so nothing was deleted; ${listOf(known)}`);
}

/** Throws for an item such as the `false` that `when: [a === b]` leaves in a list. */
export function refuseNonObjects(list: string, items: unknown[], example: string): void {
  for (const item of items) {
    if (typeof item === 'object' && item !== null) continue;
    throw new TypeError(`each item of ${list} must be like ${example}, not ${String(item)}`);
  }
}

function refuseMisspelling(call: string, options: object, name: string, known: readonly string[]): void {
  const meant = known.find(option => Reflect.get(options, option) === undefined && isMisspelling(name, option));
  if (meant) throw new TypeError(`${call} has no option '${name}': did you mean '${meant}'?`);
}

function listOf(known: readonly string[]): string {
  return known.length > 0 ? `its options are ${known.join(', ')}` : 'it takes no options';
}

function isMisspelling(name: string, option: string): boolean {
  const [given, wanted] = [stem(name), stem(option)];
  return SYNONYMS[option]?.includes(given) === true || isWithin(given, wanted, Math.floor(wanted.length / 5));
}

/** Drops case, separators and units, so that `ttl_seconds` and `ttlMs` are the same. */
function stem(name: string): string {
  return name.toLowerCase().replace(/[_-]|(ms|seconds|id)$/g, '');
}

/** Whether this many typing errors can turn one word into the other: a letter is added, lost, wrong or swapped. */
function isWithin(a: string, b: string, errors: number): boolean {
  if (a === b) return true;
  if (a[0] === b[0]) return isWithin(a.slice(1), b.slice(1), errors);
  if (errors === 0) return false;
  const skip = (inA: number, inB: number): boolean => isWithin(a.slice(inA), b.slice(inB), errors - 1);
  return skip(1, 0) || skip(0, 1) || skip(1, 1) || (a[0] === b[1] && a[1] === b[0] && skip(2, 2));
}
