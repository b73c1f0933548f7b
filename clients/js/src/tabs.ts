import { unref } from './clock.js';

const LOCK_TIMEOUT_MS = 2000; // the tab that holds the lock may be frozen

/** What the clients of one store tell each other. Tabs may run different releases, so the names stay. @internal */
export interface TabMessage {
  /** The sessions that a logout ends. */
  logout?: string[];
  /** The key of a publish that has ended, or was dismissed. */
  key?: string;
  /** How that publish has ended: an `acked` or an `error`. */
  answer?: { op: string };
}

const inThisPage = new Set<Tabs>(); // React Native has no BroadcastChannel, but may have several clients

/** The other clients with the same part of a store, in this page and in others. News may come twice. @internal */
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

  /** Runs a job while no other tab runs one for this key, as far as Web Locks can see to that. */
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
