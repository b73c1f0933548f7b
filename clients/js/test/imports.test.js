// Each file of src can be understood from the files that it imports, because none of those leads back to it.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';

const src = fileURLToPath(new URL('../src/', import.meta.url));

/** Returns the files of src that a file imports or exports from. A bundler would not see those that give only types. */
function importsOf(file) {
  const { importedFiles } = ts.preProcessFile(readFileSync(join(src, file), 'utf8'));
  return importedFiles
    .filter(({ fileName }) => fileName.startsWith('.'))
    .map(({ fileName }) => join(dirname(file), fileName.replace(/\.js$/, '.ts')));
}

test('src has no circle of imports, types included', () => {
  assert.ok(importsOf('index.ts').includes('options.ts'), 'the check does not see a file that gives only types');

  const checked = new Set();
  const visit = (file, path) => {
    if (path.includes(file)) {
      const circle = [...path.slice(path.indexOf(file)), file];
      assert.fail(`${circle.join(' -> ')}: let one of them declare an interface for what it needs`);
    }
    if (checked.has(file)) return;
    for (const next of importsOf(file)) visit(next, [...path, file]);
    checked.add(file);
  };
  for (const file of readdirSync(src, { recursive: true })) {
    if (file.endsWith('.ts')) visit(file, []);
  }
});
