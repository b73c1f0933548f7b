// This file has the cluster of the outbox model: a node that needs a token and deduplicates as the protocol says, and a
// backend that replies to requests.
import { SimulatedTableNode } from '../sim/table-node.js';

export const GATED = '/notes/gated';
const WINDOW_MS = 20_000; // After this time, other users' publishes have pushed a message id out of the window.
const SEARCH_MS = 30_000; // The node searches this far around the times of earlier attempts.

export class OutboxNode extends SimulatedTableNode {
  auth = 'required';
  namesUsers = true;
  /** While the gate is closed, publishes to `GATED` are forbidden. */
  isGateOpen = true;
  /** Publishes get the answer `unavailable`, and some of them are written nevertheless. */
  isUnavailable = false;
  /** Every so many publishes get the answer `rate_limited`. */
  limitsEach = Infinity;
  /** The backend has answered the requests with these message ids. */
  replied = new Set();
  /** The user may have so many subscriptions. */
  quota = Infinity;
  /** Without it, the refusal is that of a session's limit. */
  quotaRetryMs = 5000;

  #writtenAt = new Map();

  /** `onWrite` is called with the op and the user of each record that a client writes. */
  constructor(sim, onWrite) {
    super(sim);
    this.refuse = (op, user) => {
      if (op.op === 'sub' && this.active >= this.quota) return { code: 'limit', retry_ms: this.quotaRetryMs };
      if (op.op !== 'pub') return undefined;
      if (op.subject === GATED && !this.isGateOpen) return { code: 'forbidden' };
      if (this.limitsEach < Infinity && !sim.pick(this.limitsEach)) return { code: 'rate_limited', retry_ms: 100 };
      if (op.data.isRefused) return { code: 'bad_request' };
      const unavailable = this.isUnavailable ? { code: 'unavailable', retry_ms: 1000 } : undefined;
      if (this.#isDuplicate(op) || (unavailable && sim.pick(2))) return unavailable;
      // `TableNode` acknowledges the record that `mids` has.
      this.mids.set(op.mid, this.put(op.subject, op.data));
      this.#writtenAt.set(op.mid, sim.unixMs);
      onWrite(op, user);
      if (op.data.isRequest && !op.data.isSlow) sim.after(10 * sim.delay('backend'), () => this.reply(op.mid));
      return unavailable;
    };
  }

  reply(mid) {
    this.replied.add(mid);
    this.put(`/replies/anna/${mid}`, { to: mid });
  }

  #isDuplicate({ mid, tried }) {
    const time = this.#writtenAt.get(mid);
    if (time === undefined) return false;
    return this.sim.unixMs - time < WINDOW_MS || (!!tried && time > tried[0] - SEARCH_MS && time < tried[1] + SEARCH_MS);
  }
}
