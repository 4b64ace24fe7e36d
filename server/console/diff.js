// The difference between two lists of lines.

/** Size limit of the table of common subsequences. A larger change appears as a replacement. */
const MAX_CELLS = 4_000_000;
const CONTEXT_LINES = 2;

const marked = (kind, lines) => lines.map(text => ({ kind, text }));

function align(before, after) {
  const width = after.length + 1;
  if (before.length * width > MAX_CELLS) return [...marked('removed', before), ...marked('added', after)];
  const lengths = new Uint16Array((before.length + 1) * width);
  const common = (i, j) => lengths[i * width + j];
  for (let i = before.length - 1; i >= 0; i--) {
    for (let j = after.length - 1; j >= 0; j--) {
      lengths[i * width + j] =
        before[i] === after[j] ? common(i + 1, j + 1) + 1 : Math.max(common(i + 1, j), common(i, j + 1));
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length && j < after.length) {
    if (before[i] === after[j]) {
      lines.push({ kind: 'same', text: before[i++] });
      j++;
    } else if (common(i + 1, j) >= common(i, j + 1)) lines.push({ kind: 'removed', text: before[i++] });
    else lines.push({ kind: 'added', text: after[j++] });
  }
  return [...lines, ...marked('removed', before.slice(i)), ...marked('added', after.slice(j))];
}

/** Returns lines of the kinds `removed`, `added`, `same` (near a change), and `skipped` for the others. */
export function diffLines(before, after) {
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head++;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const middle = lines => lines.slice(head, lines.length - tail);
  const lines = [
    ...marked('same', before.slice(0, head)),
    ...align(middle(before), middle(after)),
    ...marked('same', before.slice(before.length - tail)),
  ];
  const shown = [];
  lines.forEach((line, at) => {
    const near = lines.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1);
    if (near.some(({ kind }) => kind !== 'same')) shown.push(line);
    else if (shown.at(-1)?.kind !== 'skipped') shown.push({ kind: 'skipped', text: '⋯' });
  });
  return shown;
}
