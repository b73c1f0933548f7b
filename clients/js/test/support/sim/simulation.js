// This file has the scheduler of the deterministic tests. Time is virtual, and a seed makes every choice, so a seed
// gives the same run on any machine and under any load.
import { random } from '../model.js';

const EPOCH_MS = 1_800_000_000_000;
const TYPICAL_DELAYS_MS = [0.1, 1, 1, 3, 10, 40];
const TIMEOUT_MS = 300_000;
const MAX_TASKS = 2_000_000; // A run with more tasks is in an endless loop.

const isBefore = (a, b) => a.time < b.time || (a.time === b.time && a.number < b.number);

export class Simulation {
  /** The virtual time in milliseconds since the start. */
  now = 0;
  /** These functions are called when the run has ended. */
  onEnd = new Set();

  #heap = [];
  #scheduled = 0;
  #typicalDelays = new Map();
  #end;

  /** If there is a `trace`, it gets a line for each thing that happens. */
  constructor(seed, trace) {
    /** Returns an integer from 0 to n - 1. */
    this.seed = seed;
    this.pick = random(seed);
    this.trace = trace && ((...parts) => trace(`${this.now.toFixed(3)} ${parts.join(' ')}`));
  }

  get unixMs() {
    return EPOCH_MS + Math.floor(this.now);
  }

  random() {
    return this.pick(2 ** 32) / 2 ** 32;
  }

  oneOf(choices) {
    return choices[this.pick(choices.length)];
  }

  /**
   * Returns how long one operation of this kind takes. Each run has its own typical delay for each kind, so that the
   * store is faster than the network in some runs and slower in others. A few operations take ten times as long.
   */
  delay(kind) {
    if (!this.#typicalDelays.has(kind)) this.#typicalDelays.set(kind, this.oneOf(TYPICAL_DELAYS_MS));
    return this.#typicalDelays.get(kind) * this.random() * (this.pick(30) ? 1 : 10);
  }

  /** Schedules a task. Tasks for the same time run in the order of the calls. Clearing `run` of the result cancels it. */
  at(time, run) {
    const task = { time, number: this.#scheduled++, run };
    const heap = this.#heap;
    let i = heap.length;
    for (; i > 0 && isBefore(task, heap[(i - 1) >> 1]); i = (i - 1) >> 1) heap[i] = heap[(i - 1) >> 1];
    heap[i] = task;
    return task;
  }

  after(ms, run) {
    return this.at(this.now + ms, run);
  }

  /** Returns a function that schedules tasks with delays of this kind, but keeps their order, as a connection does. */
  fifo(kind) {
    let last = 0;
    return (run) => {
      last = Math.max(last, this.now + this.delay(kind));
      this.at(last, run);
    };
  }

  sleep(ms) {
    return new Promise((resolve) => this.after(ms, resolve));
  }

  /** Waits for a condition, and fails after five virtual minutes. `what` may be a function that describes the failure. */
  async until(what, isTrue, timeoutMs = TIMEOUT_MS) {
    const start = this.now;
    while (!isTrue()) {
      if (this.now - start > timeoutMs) throw new Error(`never: ${typeof what === 'function' ? what() : what}`);
      await this.sleep(5 + (this.now - start) / 2);
    }
  }

  /** Waits for a promise, with the timeout of `until`. */
  async settled(what, promise) {
    const timeout = this.after(TIMEOUT_MS, () => this.fail(new Error(`never: ${what}`)));
    try {
      return await promise;
    } finally {
      timeout.run = undefined;
    }
  }

  /** Ends the run with an error. */
  fail(error) {
    this.#end ??= { error };
  }

  /** Runs tasks until `main` has ended. As in an event loop, all microtasks run between two tasks. */
  async run(main) {
    main(this).then(() => (this.#end ??= {}), (error) => this.fail(error));
    await new Promise((resolve) => {
      // Node.js runs a tick that a microtask has queued only when no microtask is left.
      const drained = Promise.resolve();
      const queueStep = () => process.nextTick(step);
      const step = () => {
        if (this.#end) return resolve();
        this.#runNext();
        void drained.then(queueStep);
      };
      void drained.then(queueStep);
    });
    for (const f of [...this.onEnd]) f();
    if (this.#end.error) throw this.#end.error;
  }

  #runNext() {
    try {
      let task;
      do task = this.#pop();
      while (!task.run);
      if (this.#scheduled > MAX_TASKS) throw new Error('the run does not end');
      this.now = task.time;
      task.run();
    } catch (error) {
      this.fail(error);
    }
  }

  #pop() {
    const heap = this.#heap;
    if (!heap.length) throw new Error('the test waits, but nothing is left to happen');
    const first = heap[0];
    const last = heap.pop();
    if (last === first) return first;
    let i = 0;
    for (let child = 1; child < heap.length; child = 2 * i + 1) {
      if (child + 1 < heap.length && isBefore(heap[child + 1], heap[child])) child++;
      if (!isBefore(heap[child], last)) break;
      heap[i] = heap[child];
      i = child;
    }
    heap[i] = last;
    return first;
  }
}
