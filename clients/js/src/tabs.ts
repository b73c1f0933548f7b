import { unref } from './clock.js';
import type { Announcement } from './outbox-entry.js';

const LOCK_TIMEOUT_MS = 2000; // The tab that holds a lock may be frozen, so nobody waits longer than this.

/**
 * The clients that share a store send each other these messages. Tabs may run different releases, so the field names
 * must not change.
 *
 * @internal
 */
export interface TabMessage {
  /** A logout has ended these sessions. */
  logout?: string[];
  /** The publish with this key has ended, or was dismissed if there is no `answer`. */
  key?: string;
  /** This is the result of that publish: `acked`, `error`, or `replied` for a request. An `error` also asks for a scan. */
  answer?: { op: string };
  /** The stored publishes have changed, but their tab still sends them. Only tabs without Web Locks say this. */
  isChanged?: boolean;
  /** This is the change itself, which spares the scan. The other fields are then only for tabs of 0.12.0. */
  announced?: Announcement;
}

const inThisPage = new Set<Tabs>(); // React Native has no BroadcastChannel, but an app may have several clients.

/**
 * Connects the clients that use the same key prefix, in this page and in other tabs. A message may arrive twice.
 *
 * @internal
 */
export class Tabs {
  private _channel: BroadcastChannel | undefined;

  constructor(private _name: string, private _onTabMessage: (message: TabMessage) => void) {}

  _join(): void {
    inThisPage.add(this);
    if (this._channel || !globalThis.BroadcastChannel) return;
    this._channel = new BroadcastChannel(this._name);
    this._channel.onmessage = ({ data }) => this._onTabMessage(data);
    unref(this._channel);
  }

  _broadcast(message: TabMessage): void {
    this._channel?.postMessage(message);
    for (const other of [...inThisPage]) {
      if (other !== this && other._name === this._name) other._onTabMessage(message);
    }
  }

  _leave(): void {
    inThisPage.delete(this);
    this._channel?.close();
    this._channel = undefined;
  }

  /**
   * Runs a job under the Web Lock for a key. The job runs without the lock if Web Locks are unavailable or the wait
   * times out.
   */
  async _withLock<T>(key: string, job: () => Promise<T>): Promise<T> {
    let run: Promise<T> | undefined;
    const timeout = new AbortController();
    const timer = setTimeout(() => run ?? timeout.abort(), LOCK_TIMEOUT_MS);
    const hold = async (): Promise<void> => {
      run = job();
      await run.catch(() => {});
    };
    await globalThis.navigator?.locks?.request(this._name + key, { signal: timeout.signal }, hold).catch(() => {});
    clearTimeout(timer);
    return run ?? job();
  }
}
