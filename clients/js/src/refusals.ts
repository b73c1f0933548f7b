import type { TidewireError } from './errors.js';
import type { Settings } from './options.js';
import { errorFor, pendingOf, type OutboxEntry } from './outbox-entry.js';
import type { OutboxStore } from './outbox-store.js';
import type { Refused } from './publish.js';

interface Refusal {
  _entry: OutboxEntry;
  _refused: Refused;
  _session: string | undefined; // The entry is stored in this session of the store, if any.
}

/**
 * Keeps refused publishes until the application dismisses them. They are limited separately from waiting publishes, so
 * an application that never dismisses any can still publish.
 *
 * @internal
 */
export class Refusals {
  /** This map is indexed by the key of the outbox entry. */
  readonly _all = new Map<string, Refusal>();

  private _listed: readonly Refused[] | undefined;
  private _bytes = 0;

  constructor(
    private _settings: Settings,
    private _outboxStore: OutboxStore | undefined,
    private _changed: () => void,
    private _failed: (error: TidewireError) => void,
  ) {}

  get _list(): readonly Refused[] {
    return (this._listed ??= [...this._all].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, kept]) => kept._refused));
  }

  _add(key: string, entry: OutboxEntry, session: string | undefined): void {
    const { code = 'uncertain', message = '' } = entry.refusal ?? {};
    const refused = Object.assign(pendingOf(entry, !!session), { error: errorFor(entry, code, message) });
    if (!this._all.has(key)) this._bytes += entry.op.length;
    this._all.set(key, { _entry: entry, _refused: refused, _session: session });
    for (const [oldest, kept] of this._all) {
      if (this._all.size <= this._settings.maxPublishes && this._bytes <= this._settings.maxPublishBytes) break;
      this._drop(oldest);
      // Without a store every publish has a caller, who has already received the error.
      if (!this._outboxStore) continue;
      this._failed(errorFor(kept._entry, 'queue_full', 'the oldest refused publish is dropped: call dismiss for those that you have handled'));
      this._outboxStore._dismiss(oldest).catch(this._failed);
    }
    this._listed = undefined;
    this._changed();
  }

  /** Deletes the refused publishes with this message id, of one subject or of all. Rejects if the store fails. */
  async _dismiss(mid: string, subject?: string): Promise<void> {
    for (const [key, kept] of [...this._all]) {
      if (kept._refused.mid !== mid || (subject && kept._refused.subject !== subject)) continue;
      await this._outboxStore?._dismiss(key);
      this._drop(key);
    }
  }

  /** Removes a refused publish from memory, but not from the store. */
  _drop(key: string): void {
    this._bytes -= this._all.get(key)?._entry.op.length ?? 0;
    if (!this._all.delete(key)) return;
    this._listed = undefined;
    this._changed();
  }

  /** Writes the refused publishes that are missing from this session of the store. */
  async _repair(session: string): Promise<void> {
    const outboxStore = this._outboxStore as OutboxStore;
    for (const [key, kept] of this._all) {
      if (kept._session === session) continue;
      const stored = await outboxStore._write(key, kept._entry);
      if (this._all.has(key)) this._add(key, kept._entry, stored);
      else await outboxStore._dismiss(key);
    }
  }
}
