// Compiles the package into dist.
//
// Node.js always loads the CommonJS build, which both `require` and `import` accept. So a program has one copy of each
// class, and `instanceof` works across its modules. The build of ES modules is only for bundlers, because `require` of
// Node's own modules fails inside a bundle that is an ES module.

import { execFileSync } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';

function compile(directory, type, flags) {
  execFileSync('tsc', ['--outDir', directory, ...flags.split(' ')], { stdio: 'inherit' });
  writeFileSync(`${directory}/package.json`, `${JSON.stringify({ type })}\n`);
}

rmSync('dist', { recursive: true, force: true });
compile('dist', 'commonjs', '--module commonjs --moduleResolution bundler --verbatimModuleSyntax false');
compile('dist/esm', 'module', '--declaration false');
