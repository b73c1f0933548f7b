// Makes dist/index.js: one minified ES module for pages, bundlers and React Native, and its source map. And
// dist/cjs/index.js, with the names of the source, for Node.js, which shows the line of an error, and for whatever
// cannot read ES modules, such as Jest. dist/node.js is the same code for `import`: a process has one copy of it.
// A page has one copy too: by the condition `module`, bundlers take dist/index.js for `require` as well.
import { build } from 'esbuild';
import { cpSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { minify } from 'terser';

const dist = fileURLToPath(new URL('dist/', import.meta.url));
const entryPoints = [fileURLToPath(new URL('src/index.ts', import.meta.url))];

const { metafile, outputFiles } = await build({
  entryPoints,
  outfile: `${dist}index.js`,
  write: false,
  bundle: true,
  format: 'esm',
  platform: 'neutral',
  target: 'es2022',
  minify: true,
  sourcemap: 'external',
  metafile: true,
  // Fields that begin with _ are ours alone; their names need no room in a page.
  mangleProps: /^_/,
});
const text = (end) => outputFiles.find((f) => f.path.endsWith(end)).text;
// A second look, which saves a page another 2%.
const small = await minify({ 'index.js': text('.js') }, {
  module: true, ecma: 2020, compress: { passes: 3 }, sourceMap: { content: text('.map'), filename: 'index.js', url: 'index.js.map' },
});
mkdirSync(`${dist}cjs`, { recursive: true });
writeFileSync(`${dist}index.js`, `${small.code}\n`);
writeFileSync(`${dist}index.js.map`, small.map);
await build({ entryPoints, outfile: `${dist}cjs/index.js`, bundle: true, format: 'cjs', platform: 'node', target: 'es2022' });

// The entries for frameworks import only types from the core, so an application has one copy of it.
for (const [format, outdir] of [['esm', dist], ['cjs', `${dist}cjs`]]) {
  await build({ entryPoints: ['react', 'tanstack-db'].map((name) => fileURLToPath(new URL(`src/${name}.ts`, import.meta.url))), outdir, format, target: 'es2022' });
}

const names = Object.values(metafile.outputs).flatMap((o) => o.exports);
writeFileSync(`${dist}node.js`, `export { ${names.join(', ')} } from './cjs/index.js';\n`);

// TypeScript takes a declaration for a CommonJS module where the nearest package.json says so.
writeFileSync(`${dist}cjs/package.json`, '{ "type": "commonjs" }\n');
for (const name of readdirSync(dist)) if (name.endsWith('.d.ts')) cpSync(dist + name, `${dist}cjs/${name}`);
