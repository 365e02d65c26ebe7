// ESLint's recommended rules. `run` sets NODE_PATH to where tests/setup installed these modules.
const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  js.configs.recommended,
  { ignores: ['src/**'], languageOptions: { globals: globals.node } },
  { files: ['**/*.js'], ignores: ['src/**'], languageOptions: { sourceType: 'commonjs' } },
  // The browser tests pass functions to the page.
  { files: ['src/**/*.js', 'tests/console/*.mjs'], languageOptions: { globals: globals.browser } },
];
