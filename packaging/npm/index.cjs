// Finds the programs, which are in a package of their own for each platform.
'use strict';

/**
 * Returns the path of a program.
 *
 * @param {'raftkv' | 'kvctl'} name
 * @returns {string}
 */
exports.programPath = name => {
  const platform = `${process.platform}-${process.arch}`;
  try {
    return require.resolve(`raftkv-server-${platform}/bin/${name}`);
  } catch (cause) {
    throw new Error(
      `raftkv-server has no programs for ${platform} here. They exist for Linux with glibc on x64 and arm64, and for ` +
        'macOS on arm64. On those, install the package again, with its optional dependencies.',
      { cause },
    );
  }
};
