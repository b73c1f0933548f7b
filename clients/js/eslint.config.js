// The rules are about mistakes, not style. What older files have of these is in eslint-suppressions.json; new code has none.
// `npm run lint` runs at the root, so that the pages' scripts are in reach.
import js from '@eslint/js';
import { defineConfig } from 'eslint/config';
import globals from 'globals';
import { fileURLToPath } from 'node:url';
import { configs } from 'typescript-eslint';

const off = (...rules) => Object.fromEntries(rules.map((rule) => [`@typescript-eslint/${rule}`, 'off']));

export default defineConfig(
  { ignores: ['**/dist/', '**/node_modules/', '**/tidewire.js'] },
  js.configs.recommended,
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
  { files: ['**/*.jsx'], languageOptions: { parserOptions: { ecmaFeatures: { jsx: true } } } },
  // These examples have their packages, and so their types, only in TestInEveryEngine and in `make phones`.
  { files: ['**/*.tsx', 'examples/react-native/*.ts'], extends: [configs.recommended] },
  {
    files: ['**/*.ts'],
    ignores: ['examples/react-native/*.ts'],
    extends: [configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { project: fileURLToPath(new URL('tsconfig.json', import.meta.url)) } },
    // What a server sends is any until it has been looked at.
    rules: off('no-explicit-any', 'no-unsafe-argument', 'no-unsafe-assignment', 'no-unsafe-call', 'no-unsafe-member-access'),
  },
  {
    files: ['examples/helpdesk/app/*.{ts,tsx}'],
    extends: [configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { project: fileURLToPath(new URL('../../examples/helpdesk/app/tsconfig.json', import.meta.url)) } },
  },
);
