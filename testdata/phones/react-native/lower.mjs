// lower.mjs TOOLS BUNDLE prints the bundle in the syntax of Hermes 0.12, the newest version whose VM is published as a
// program. That VM has no classes, block scopes or async functions. The Hermes of React Native 0.89 has them all.
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const [tools, bundle] = process.argv.slice(2);
const require = createRequire(`${tools}/`);
const transforms = ['class-static-block', 'class-properties', 'private-methods', 'private-property-in-object', 'classes', 'block-scoping',
  'async-generator-functions', 'async-to-generator'];
const { code } = require('@babel/core').transformSync(readFileSync(bundle, 'utf8'), {
  plugins: transforms.map((name) => require(`@babel/plugin-transform-${name}`)),
  sourceType: 'script', configFile: false, babelrc: false, compact: true, comments: false,
});
process.stdout.write(code);
