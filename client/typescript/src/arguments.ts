// Checks for the arguments that a compiler would catch, but plain JavaScript lets through.

/** Options that restrict a write. Leaving one out is a decision, but a missing value is a mistake. */
const CONDITIONS = ['ifRevision', 'guard', 'when'];

/** Throws for an option that the call would ignore: with `{ ifAbsent: true }`, a `set` would overwrite the key. */
export function checkOptions(call: string, options: object, known: readonly string[]): void {
  const advice = known.length > 0 ? `its options are ${known.join(', ')}` : 'it takes no options';
  if (typeof options !== 'object') {
    throw new TypeError(`${call} takes its options as an object, not as a ${typeof options}; ${advice}`);
  }
  for (const [name, value] of Object.entries(options) as [string, unknown][]) {
    if (!known.includes(name)) {
      if (value !== undefined) throw new TypeError(`${call} has no option '${name}'; ${advice}`);
    } else if (CONDITIONS.includes(name) && (value === undefined || value === null)) {
      const hint = name === 'ifRevision' ? ', such as `record?.modRevision ?? 0n`' : '';
      const problem = `'${name}' is ${value}, so ${call} would have no condition`;
      throw new TypeError(`${problem}: give a value${hint}, or leave it out`);
    }
  }
}

/** Like `checkOptions`, and explains where the conditions of an operation belong. */
export function checkOptionsOfOp(call: string, options: object, known: readonly string[]): void {
  const condition = CONDITIONS.find(name => Object.hasOwn(options, name));
  if (condition) {
    const example = "transact({ guard, when: [Check.modRevision(key, '=', revision)], then })";
    throw new TypeError(`${call} has no option '${condition}': conditions belong to the transaction, as in ${example}`);
  }
  checkOptions(call, options, known);
}

/** Throws for an item such as the `false` that `when: [a === b]` leaves in a list. */
export function refuseNonObjects(list: string, items: unknown[], example: string): void {
  for (const item of items) {
    if (typeof item === 'object' && item !== null) continue;
    throw new TypeError(`each item of ${list} must be like ${example}, not ${String(item)}`);
  }
}
