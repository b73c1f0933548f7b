import type { TidewireError } from './errors.js';
import { errorFor } from './outbox-entry.js';
import type { Publish } from './outbox-publish.js';
import type { OutboxStore } from './outbox-store.js';
import { isAccessDenied } from './user-store.js';

/**
 * Writes the entries of publishes, keeps track of which ones are stored, and tells the application once about each that
 * is not.
 *
 * @internal
 */
export class OutboxWriter {
  private _firstWrites = new Map<string, Promise<boolean>>(); // This map holds the last unfinished one of each subject.

  constructor(private _outboxStore: OutboxStore, private _changed: () => void, private _failed: (error: TidewireError) => void) {}

  /**
   * Writes the entry of a new publish after those of the earlier ones of its subject. A store may finish concurrent calls
   * in any order, and a tab that found only the later entry would send it first.
   */
  async _storeNew(p: Publish): Promise<boolean> {
    const stored = this._store(p, this._firstWrites.get(p._subject));
    this._firstWrites.set(p._subject, stored);
    await stored;
    if (this._firstWrites.get(p._subject) === stored) this._firstWrites.delete(p._subject);
    return stored;
  }

  /** Writes the entry and returns whether it is stored. A failure is reported to the application. */
  async _store(p: Publish, after?: Promise<unknown>): Promise<boolean> {
    try {
      const session = await this._outboxStore._write(p._key as string, p._entry, after);
      this._setSession(p, session);
      this._outboxStore._announce({ key: p._key as string, stored: { entry: p._entry, session } });
    } catch (cause) {
      this._reportUnstored(p, cause);
    }
    return !!p._session;
  }

  /** Updates the stored entry, or removes it if the update fails. Rejects if the old version stays in the store. */
  async _storeOrRemove(p: Publish): Promise<void> {
    try {
      this._setSession(p, await this._outboxStore._write(p._key as string, p._entry));
    } catch (cause) {
      await this._removeFromStore(p, cause);
    }
  }

  /**
   * Removes an entry that the store has failed to update. The application is told first, because the process may end at
   * any moment.
   */
  async _removeFromStore(p: Publish, cause: unknown): Promise<undefined> {
    const session = p._session;
    this._reportUnstored(p, cause);
    try {
      await this._outboxStore._remove(p._key as string);
    } catch (error) {
      p._session = session;
      if (session) throw error;
    }
  }

  _reportUnstored(p: Publish, cause: unknown): void {
    const mustReport = p._lastWrite !== 'failed' && !isAccessDenied(cause);
    this._setSession(p, undefined);
    if (mustReport) this._failed(errorFor(p._entry, 'storage', `a publish to ${p._subject} is not stored, and is lost if the app ends before it is sent: ${String(cause)}`, cause));
  }

  _setSession(p: Publish, session: string | undefined): void {
    p._session = session;
    p._lastWrite = session ? 'stored' : 'failed';
    if (p._pending?.isStored === !!session) return;
    p._pending = undefined;
    this._changed();
  }
}
