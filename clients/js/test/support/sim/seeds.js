// This file runs a model with many seeds (see ../../models.md). TIDEWIRE_TEST_SEEDS=7,100-200 selects them, and
// TIDEWIRE_TEST_TRACE=1 prints all that happens.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { writeSync } from 'node:fs';
import { test } from 'node:test';
import { isMainThread, parentPort, Worker } from 'node:worker_threads';
import { Simulation } from './simulation.js';

const MAX_FAILURES = 50;

/** Returns the seeds that the variable selects, or else those of `byDefault`, which has the same form. */
export function seeds(byDefault) {
  return (process.env.TIDEWIRE_TEST_SEEDS || byDefault).split(',').flatMap((range) => {
    const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(range) ?? [];
    assert.ok(Number(first) <= Number(last), `TIDEWIRE_TEST_SEEDS has "${range}": write seeds such as 7,100-200`);
    return Array.from({ length: last - first + 1 }, (_, i) => Number(first) + i);
  });
}

/** Runs `play` once, in a simulation with this seed. */
export function simulate(seed, play) {
  return new Simulation(seed, process.env.TIDEWIRE_TEST_TRACE ? (line) => writeSync(2, `${line}\n`) : undefined).run(play);
}

async function hashOf(seed, play) {
  const hash = createHash('sha256');
  await new Simulation(seed, (line) => hash.update(line)).run(play).catch((error) => hash.update(error.message));
  return hash.digest('hex');
}

async function runAll(all, play) {
  if (all.length > 1) Error.stackTraceLimit = 0; // Stacks are slow, and a seed that fails can be run alone.
  const failures = [];
  let seed;
  const failed = (error) => failures.push(`TIDEWIRE_TEST_SEEDS=${seed}: ${error?.stack}`);
  process.on('unhandledRejection', failed);
  for (seed of all) {
    await simulate(seed, play).catch(failed);
    await new Promise(setImmediate); // Node.js reports unhandled rejections only now.
    if (failures.length >= MAX_FAILURES) break;
  }
  const hashes = [await hashOf(all[0], play), await hashOf(all[0] + 1, play), await hashOf(all[0], play)];
  return { failures, hashes };
}

/**
 * Declares the test of a model. `file` is the URL of the calling test file, which a worker loads again to run the seeds:
 * the test runner tracks every promise of its own thread, and that makes a model several times slower.
 */
export function testModel(name, file, defaultSeeds, play) {
  const all = seeds(defaultSeeds);
  if (!isMainThread) return void runAll(all, play).then((result) => parentPort.postMessage(result));
  test(name, async (t) => {
    const [{ failures, hashes }] = await once(new Worker(new URL(file)), 'message');
    await t.test(`${all.length} seeds pass`, () => assert.ok(!failures.length, failures.join('\n\n')));
    await t.test('a seed gives the same run twice, and the next seed another', () => {
      assert.equal(hashes[2], hashes[0]);
      assert.notEqual(hashes[1], hashes[0]);
    });
  });
}
