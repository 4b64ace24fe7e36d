// `run --lint` copies this file to the packages that it imports.

import css from '@eslint/css';
import js from '@eslint/js';
import globals from 'globals';

export default [
  { ...js.configs.recommended, files: ['**/*.js'] },
  // Names and keys are checked for control characters.
  { languageOptions: { globals: globals.browser }, rules: { 'no-control-regex': 'off' } },
  { files: ['tests/**'], languageOptions: { globals: globals.node } },
  {
    ...css.configs.recommended,
    files: ['**/*.css'],
    language: 'css/css',
    // The variables come from the console and from mdbook.
    rules: { ...css.configs.recommended.rules, 'css/no-invalid-properties': ['error', { allowUnknownVariables: true }] },
  },
];
