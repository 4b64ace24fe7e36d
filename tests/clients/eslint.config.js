// `run --lint` copies this file to the packages that it imports. They have an older TypeScript, for its parser.

import js from '@eslint/js';
import typescript from 'typescript-eslint';

export default [
  js.configs.recommended,
  ...typescript.configs.recommended,
  ...typescript.configs.stylistic,
  { rules: { 'max-len': ['error', 120] } },
  // tsc checks the names in these files, which are CommonJS.
  { files: ['*.cjs'], rules: { 'no-undef': 'off', '@typescript-eslint/no-require-imports': 'off' } },
];
