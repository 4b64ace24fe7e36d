// `run --lint` copies this file to the packages that it imports.

import js from '@eslint/js';
import globals from 'globals';

export default [
  js.configs.recommended,
  // Names and keys are checked for control characters.
  { languageOptions: { globals: globals.browser }, rules: { 'no-control-regex': 'off' } },
  { files: ['tests/**'], languageOptions: { globals: globals.node } },
];
