// Numbers for people. A missing number appears as a dash.

const orDash = format => value => (Number.isFinite(value) ? format(value) : '–');

export const number = orDash(value => value.toLocaleString('en', { maximumFractionDigits: value < 10 ? 1 : 0 }));

export const count = (value, noun, plural = `${noun}s`) => `${number(value)} ${value === 1 ? noun : plural}`;

export const size = orDash(bytes => {
  const power = Math.min(4, Math.floor(Math.log2(bytes || 1) / 10));
  return `${number(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
});

export const duration = orDash(seconds => {
  if (seconds === 0) return '0 s';
  if (seconds < 0.001) return `${number(seconds * 1e6)} µs`;
  if (seconds < 1) return `${number(seconds * 1000)} ms`;
  if (seconds < 120) return `${number(seconds)} s`;
  if (seconds < 7200) return `${number(seconds / 60)} min`;
  return seconds < 172800 ? `${number(seconds / 3600)} h` : `${number(seconds / 86400)} days`;
});

/** Date and time in UTC, like those of kvctl and the log. */
export const time = date => `${new Date(date).toISOString().slice(0, 19).replace('T', ' ')} UTC`;

/** Quotes a word for a command that the user copies into a shell. */
export const shellWord = word => (/^[\w.:/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** Quotes the last argument of a command, and keeps the program from taking it for a flag. */
export const shellOperand = name => (name.startsWith('-') ? '-- ' : '') + shellWord(name);
