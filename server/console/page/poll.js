// Poll requests an address repeatedly: less often if the answers are slow, as for a large cluster, with growing pauses
// after failures, and not at all while the page is hidden or on.isWanted() is false.
import { request } from './request.js';

const TIMEOUT = 8000, SLOWEST = 10000;

export class Poll {
  // Each request ends with a call of on.answer(json) or on.failure({since, why, next, status}).
  constructor(address, every, on) {
    this.address = address;
    this.every = every;
    this.on = on;
    this.failures = 0;
    this.since = null; // the time of the last answer
    document.addEventListener('visibilitychange', () => {
      if (!document.hidden && this.timer !== undefined) this.now();
    });
  }

  // now sends a request at once. If one is under way, another follows, because the address may have changed.
  now() {
    clearTimeout(this.timer);
    this.timer = 0;
    if (this.on.isWanted?.() === false) return;
    if (this.requesting) this.again = true;
    else this.request();
  }

  async request() {
    this.requesting = true;
    const begun = performance.now();
    let json, failure, wait;
    try {
      json = await request(this.address(), TIMEOUT);
      this.failures = 0;
      this.since = new Date();
      wait = Math.min(Math.max(this.every, 3 * (performance.now() - begun)), SLOWEST);
    } catch (err) {
      const longest = Math.min(SLOWEST, this.every * 2 ** Math.min(++this.failures, 8));
      wait = longest / 2 + (Math.random() * longest) / 2;
      failure = { since: this.since, status: err.status, why: err.message, next: wait };
    }
    this.requesting = false;
    if (this.again) {
      this.again = false;
      this.request();
      return;
    }
    this.timer = setTimeout(() => { if (!document.hidden) this.now(); }, wait);
    if (failure) this.on.failure?.(failure);
    else this.on.answer(json);
  }
}
