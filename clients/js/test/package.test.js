// What an application gets when it installs the package.
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';

const root = fileURLToPath(new URL('../', import.meta.url));

// The page has a built copy of the client, so that `make run` needs only Go.
test("the demo's page has the client as it is built now", () => {
  const dir = mkdtempSync(join(tmpdir(), 'tidewire-'));
  try {
    execFileSync(process.execPath, [join(root, 'page.js'), join(dir, 'tidewire.js')]);
    const [want, have] = [join(dir, 'tidewire.js'), join(root, '../../cmd/tidewire-demo/page/tidewire.js')].map((path) => readFileSync(path, 'utf8'));
    assert.ok(have === want, 'cmd/tidewire-demo/page/tidewire.js is not what clients/js builds: run make page and commit it');
  } finally {
    rmSync(dir, { recursive: true });
  }
});

test('no dependencies, and no download addresses in the lock file', () => {
  const pkg = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  assert.deepEqual(Object.keys({ ...pkg.dependencies, ...pkg.optionalDependencies }), []);
  // npm would install a peer that is not optional, and refuse an app that has another version of it.
  for (const [name, range] of Object.entries(pkg.peerDependencies)) assert.deepEqual([range, pkg.peerDependenciesMeta[name]], ['*', { optional: true }]);
  for (const version of Object.values(pkg.devDependencies)) assert.match(version, /^\d+\.\d+\.\d+$/);
  assert.doesNotMatch(readFileSync(join(root, 'package-lock.json'), 'utf8'), /"resolved"|https?:\/\/[^"]*\.tgz/);
});

test('the manifest for installs from git describes the same package', () => {
  const read = (path, ...own) => Object.entries(JSON.parse(readFileSync(join(root, path), 'utf8'))).filter(([name]) => !own.includes(name));
  assert.deepEqual(read('../../package.json', '//', 'private', 'scripts'), read('package.json', 'scripts', 'allowScripts', 'devDependencies'));
});

test('every public name is documented with an example', () => {
  const dir = join(root, 'dist');
  const undocumented = [];
  const index = readFileSync(join(dir, 'index.d.ts'), 'utf8');
  const names = [...index.matchAll(/\{([^}]*)\}/g)].flatMap((m) => m[1].split(',').map((n) => n.replace('type ', '').trim())).filter((n) => /^\w+$/.test(n));
  assert.ok(names.length > 20, `${names}`);
  const text = readdirSync(dir).filter((n) => n.endsWith('.d.ts')).map((n) => readFileSync(join(dir, n), 'utf8')).join('\n');
  const hasExample = (before) => /\/\*\*(?:(?!\*\/)[\s\S])*@example(?:(?!\*\/)[\s\S])*\*\/\s*$/.test(before);
  for (const name of names) {
    const at = text.search(new RegExp(`^export (declare )?(class|interface|type|const|function) ${name}\\b`, 'm'));
    if (at < 0 || !hasExample(text.slice(0, at))) undocumented.push(name);
  }
  // The methods of the two classes must be documented too, except accessors and overrides.
  for (const cls of ['Tidewire', 'Subscription']) {
    const body = new RegExp(`^export declare class ${cls}\\b[\\s\\S]*?^}`, 'm').exec(text)[0];
    for (const m of body.matchAll(/^    (\w+)(<[^>]*>)?\(/gm)) {
      if (m[1] !== 'on' && !hasExample(body.slice(0, m.index)) && m[1] !== 'constructor') undocumented.push(`${cls}.${m[1]}`);
    }
  }
  assert.deepEqual(undocumented, []);
});

// USE uses everything public, as an application does.
const USE = `
  import { Tidewire, TidewireError, filter, indexedDBStore, subject, type Message } from 'tidewire';
  async function main(): Promise<void> {
    const k = new Tidewire({ nodes: ['127.0.0.1:1'], token: async () => 't' });
    const s = k.subscribe<{ state: string }>(subject('orders', '*'), { history: 10, storage: localStorage });
    k.subscribe<{ state: string }>('/orders/*', { state: true }).on('state', (orders) => { for (const m of orders.values()) console.log(m.value.state.length); });
    k.list<{ state: string }>('/orders/*', { filter: filter({ state: ['open'], total: { gt: 1 } }), order: '-key' }).subscribe(({ records }) => records.get('')?.value.state.length);
    await new Tidewire({ nodes: [''], store: indexedDBStore(), storeKey: 'anna' }).logout();
    s.on('gap', (gap) => console.log(gap.lost[0]?.from?.[0]));
    k.on('connecting', ({ error, retryMs }) => console.log(error.message, retryMs.toFixed()));
    for await (const m of s) { const state: string = m.value.state; const all: Message = m; void state; void all; }
    try { const { offset } = await k.publish('/a', 1, { ack: 'replicated' }); void offset; }
    catch (e) { if (e instanceof TidewireError && e.code === 'queue_full') await k.close(); }
  }
  void main;
`;

// ENTRIES needs the types of the entries for frameworks, without which `strict` refuses an import.
const ENTRIES = `
  export { useList } from 'tidewire/react';
  export * from 'tidewire/tanstack-db';
`;

// copy makes a copy of the folder without the build output.
function copy(dir) {
  for (const name of readdirSync(root)) if (!['node_modules', 'dist', 'test', 'examples'].includes(name)) cpSync(join(root, name), join(dir, 'js', name), { recursive: true });
  symlinkSync(join(root, 'node_modules'), join(dir, 'js/node_modules'));
  return join(dir, 'js');
}

// installAndUse makes a project of dir, installs the package from spec, and uses it in each way that apps do.
// It returns npm's warnings.
function installAndUse(dir, spec) {
  const run = (cmd, args) => execFileSync(cmd, args, { cwd: dir, encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] });
  writeFileSync(join(dir, 'package.json'), '{"private":true,"type":"module"}');
  const { status, stderr } = spawnSync('npm', ['install', '--offline', '--no-audit', '--no-fund', spec], { cwd: dir, encoding: 'utf8' });
  assert.equal(status, 0, stderr);
  const installed = join(dir, 'node_modules/tidewire');
  for (const name of readdirSync(installed)) assert.match(name, /^(dist|react|tanstack-db|package\.json|README\.md|LICENSE)$/);
  for (const entry of ['react', 'tanstack-db']) assert.ok(run(process.execPath, ['-p', `require.resolve('tidewire/${entry}')`]).includes(`cjs/${entry}.js`));
  // A path leaves out `exports`, as Metro does before React Native 0.79.
  for (const entry of ['react', 'tanstack-db']) assert.ok(run(process.execPath, ['-p', `require.resolve('./node_modules/tidewire/${entry}')`]).includes(`cjs/${entry}.js`));
  writeFileSync(join(dir, 'use.ts'), USE);
  writeFileSync(join(dir, 'use.cts'), USE);
  writeFileSync(join(dir, 'entries.ts'), ENTRIES);
  const tsc = (options, files = ['use.ts', 'use.cts']) => {
    writeFileSync(join(dir, 'tsconfig.json'), JSON.stringify({
      compilerOptions: { strict: true, noEmit: true, skipDefaultLibCheck: true, target: 'es2022', lib: ['es2022', 'dom'], types: [], ...options }, files,
    }));
    execFileSync(process.execPath, [join(root, 'node_modules/typescript/bin/tsc'), '-p', '.'], { cwd: dir, stdio: 'inherit' });
  };
  tsc({ module: 'node16' }); // use.cts is CommonJS there
  // TypeScript 6 deprecates node10, which reads no exports, but applications still have it.
  const node10 = { moduleResolution: 'node10', ignoreDeprecations: '6.0' };
  tsc({ module: 'commonjs', ...node10 });
  tsc({ module: 'esnext', moduleResolution: 'bundler' });
  // The frameworks are not installed, so the declarations that name them are not checked.
  for (const resolution of [node10, { moduleResolution: 'bundler' }]) tsc({ module: 'esnext', ...resolution, skipLibCheck: true }, ['entries.ts']);
  const call = "console.log(subject('orders', '50%'), subject === (await import('tidewire')).subject)";
  assert.equal(run(process.execPath, ['--input-type=module', '-e', `import { subject } from 'tidewire'; ${call}`]).trim(), '/orders/50%25 true');
  assert.equal(run(process.execPath, ['--input-type=commonjs', '-e', `const { subject } = require('tidewire'); (async () => ${call})()`]).trim(), '/orders/50%25 true');
  // With two copies in a bundle, the errors of one would be no `instanceof` the other's class.
  const contents = "import { TidewireError } from 'tidewire'; console.log(TidewireError === require('tidewire').TidewireError)";
  for (const platform of ['browser', 'node']) {
    buildSync({ stdin: { contents, resolveDir: dir }, bundle: true, platform, outfile: join(dir, 'bundle.cjs') });
    assert.equal(run(process.execPath, ['bundle.cjs']).trim(), 'true', platform);
  }
  return stderr;
}

test('installs into an empty project, of ES modules or CommonJS, with its types', () => {
  const dir = mkdtempSync(join(tmpdir(), 'tidewire-'));
  try {
    const source = copy(dir);
    const packed = JSON.parse(execFileSync('npm', ['pack', '--json', '--pack-destination', dir], { cwd: source, encoding: 'utf8' }));
    assert.equal(readFileSync(join(source, 'package.json'), 'utf8'), readFileSync(join(root, 'package.json'), 'utf8'));
    const { filename, files } = Array.isArray(packed) ? packed[0] : Object.values(packed)[0];
    assert.ok(files.every(({ path }) => /^(dist\/(cjs\/)?[\w.-]+|README\.md|LICENSE|((react|tanstack-db)\/)?package\.json)$/.test(path)), JSON.stringify(files.map((f) => f.path)));
    assert.equal(installAndUse(dir, join(dir, filename)), '', 'npm install warns');
    assert.equal(readFileSync(join(dir, 'node_modules/tidewire/LICENSE'), 'utf8'), readFileSync(join(root, '../../LICENSE'), 'utf8'));
  } finally {
    rmSync(dir, { recursive: true });
  }
});

test('installs from a git URL of the repository in the same way', () => {
  const dir = mkdtempSync(join(tmpdir(), 'tidewire-'));
  try {
    const repository = join(dir, 'repository');
    copy(join(repository, 'clients'));
    for (const name of ['package.json', 'package-lock.json', '.gitignore', 'README.md', 'go.mod']) cpSync(join(root, '../..', name), join(repository, name));
    const git = (...args) => execFileSync('git', ['-c', 'user.name=test', '-c', 'user.email=test@example.com', '-c', 'commit.gpgsign=false', ...args], { cwd: repository });
    git('init', '--quiet');
    // The link to node_modules is committed too, so that nothing is downloaded. `make installers` does without it.
    git('add', '--all');
    git('commit', '--quiet', '-m', 'the client');
    // Yarn 4 lets npm pack a repository that has this file. Otherwise it skips `prepare`, and installs no code.
    git('cat-file', '-e', 'HEAD:package-lock.json');
    mkdirSync(join(dir, 'app'));
    installAndUse(join(dir, 'app'), `git+file://${repository}`);
  } finally {
    rmSync(dir, { recursive: true });
  }
});

test('a folder that was not built is built when it is installed', () => {
  const dir = mkdtempSync(join(tmpdir(), 'tidewire-'));
  try {
    copy(dir);
    mkdirSync(join(dir, 'app'));
    writeFileSync(join(dir, 'app/package.json'), '{"private":true}');
    execFileSync('npm', ['install', '--offline', '--no-audit', '--no-fund', '../js'], { cwd: join(dir, 'app'), stdio: ['ignore', 'pipe', 'pipe'] });
    const out = execFileSync(process.execPath, ['-p', "require('tidewire').subject('t', 'a')"], { cwd: join(dir, 'app'), encoding: 'utf8' });
    assert.equal(out.trim(), '/t/a');
  } finally {
    rmSync(dir, { recursive: true });
  }
});

// Node.js prints the line of an uncaught error. That was 20,000 characters of minified code.
test('an error shows a line of code, with the names of the source', () => {
  for (const type of ['module', 'commonjs']) {
    const { stderr } = spawnSync(process.execPath, [`--input-type=${type}`, '-e', "import('tidewire').then((t) => new t.Tidewire({ nodes: [] }))"], { cwd: root, encoding: 'utf8' });
    assert.match(stderr, /TypeError: nodes: name at least one\n +at settings /);
    for (const line of stderr.split('\n')) assert.ok(line.length < 250, line);
  }
});
