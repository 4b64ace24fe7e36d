// Runs a program for the commands of the package. Yarn runs each command with Node.js, so they cannot be shell scripts.
'use strict';

const { spawn } = require('node:child_process');
const { constants } = require('node:os');
const { isatty } = require('node:tty');

const { programPath } = require('./index.cjs');

/** @type {NodeJS.Signals[]} */
const STOP_SIGNALS = ['SIGHUP', 'SIGINT', 'SIGQUIT', 'SIGTERM'];
/** Well below the second within which the server takes several signals for one. */
const PARENT_CHECK_MS = 200;

/**
 * Runs a program with the arguments of this process, and ends as it does.
 *
 * @param {'raftkv' | 'kvctl'} name
 */
exports.launch = name => {
  const parent = process.ppid;
  /** @type {import('node:child_process').ChildProcess} */
  let child;
  /** @type {NodeJS.Timeout | undefined} */
  let parentCheck;

  /**
   * A signal to the process group reaches the program twice: directly, and from here. The server takes both for one.
   * kvctl does not, so it gets the keys of a terminal only directly.
   *
   * @param {NodeJS.Signals} signal
   */
  const stop = signal => {
    // The same signal may end the parent. A further one would then make a node stop uncleanly.
    clearInterval(parentCheck);
    const isKey = (signal === 'SIGINT' || signal === 'SIGQUIT') && isatty(0);
    if (name === 'raftkv' || !isKey) child.kill(signal);
  };
  for (const signal of STOP_SIGNALS) process.on(signal, stop);

  try {
    child = spawn(programPath(name), process.argv.slice(2), { stdio: 'inherit' });
  } catch (error) {
    return fail(/** @type {Error} */ (error));
  }
  child.on('error', fail).on('exit', (status, signal) => {
    if (!signal) process.exit(status);
    for (const handled of STOP_SIGNALS) process.off(handled, stop);
    process.kill(process.pid, signal);
    // Node.js ignores some signals, such as SIGPIPE.
    process.exit(128 + constants.signals[signal]);
  });

  // npm signals only the shell that it has started, and dash then ends without passing the signal on.
  if (process.env.npm_config_user_agent) {
    parentCheck = setInterval(() => {
      if (process.ppid !== parent) stop('SIGTERM');
    }, PARENT_CHECK_MS);
  }
};

/** @param {Error} error */
function fail(error) {
  console.error(error.message);
  process.exit(1);
}
