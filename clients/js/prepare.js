// npm runs this when the package is packed (`pack`, and `packed` after that), and when its folder is installed into
// another project: that links the folder as it is, so what is not there yet is built.
// An install from git runs it with `root`, from the package.json at the root of the repository.
import { execSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const cwd = fileURLToPath(new URL('.', import.meta.url));
const run = (command) => execSync(command, { cwd, stdio: ['ignore', process.stderr, process.stderr] }); // `npm pack --json` speaks on stdout
const [manifest, whole] = [`${cwd}package.json`, `${cwd}package.json.whole`];
const [when] = process.argv.slice(2);

if (existsSync(whole)) renameSync(whole, manifest); // also after a pack that was broken off
if (when === 'pack' || (when !== 'packed' && (!existsSync(`${cwd}dist/index.d.ts`) || !existsSync(`${cwd}dist/index.js`)))) {
  try {
    if (!existsSync(`${cwd}node_modules/typescript`)) run('npm ci --ignore-scripts --include=dev');
    run('npm run types');
  } catch {
    console.error(`tidewire is not built, and cannot be from here: run "npm ci && npm run types" in ${cwd}`);
    process.exit(1);
  }
}
if (when === 'root') {
  // Copied, so that the package has one layout however it is installed: Metro looks for `react` at its root.
  for (const name of ['dist', 'react', 'tanstack-db']) cpSync(`${cwd}${name}`, `${cwd}../../${name}`, { recursive: true });
}
if (when === 'pack') {
  // Who installs the package builds nothing, and npm warns of a package that has a script for it.
  const { scripts, devDependencies, allowScripts, ...rest } = JSON.parse(readFileSync(manifest, 'utf8'));
  void [scripts, devDependencies, allowScripts];
  renameSync(manifest, whole);
  writeFileSync(manifest, `${JSON.stringify(rest, null, 2)}\n`);
}
