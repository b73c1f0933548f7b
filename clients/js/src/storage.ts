import { TidewireError } from './errors.js';
import { after, places, vectorOf, type Places } from './position.js';

/**
 * Stores vectors: `sessionStorage`, `localStorage`, React Native's `AsyncStorage`, or any object with these two
 * methods, which may return promises. Only one subscription at a time may use a key. So use `sessionStorage` for a page
 * that may be open in several tabs.
 *
 * @example
 * k.subscribe('/orders/*', { storage: sessionStorage }); // the page also stores there what it has shown
 */
export interface VectorStorage {
  getItem(key: string): string | null | undefined | Promise<string | null | undefined>;
  setItem(key: string, value: string): unknown;
}

const SAVE_MS = 250;
const CURSOR_SUFFIX = '%cursor'; // No subject ends like this, because two hexadecimal digits follow each % in one.
const NO_CURSOR = '[]';

/** What a `Keeper` needs of the subscription's `Scrollback`. @internal */
export interface CursorOwner {
  readonly _cursor: string | undefined;
  _restored: Places | undefined;
}

/**
 * Stores one subscription's vector soon after it has changed, or at once with `_flush`. The cursor for scrolling back
 * has an item of its own.
 *
 * @internal
 */
export class Keeper {
  private _timer: ReturnType<typeof setTimeout> | undefined; // set while a change waits to be stored
  private _asked = 0; // 0: no vector is being written; 1: one is; more: the newest one is written after it
  private _writing: Promise<void> | undefined;
  private _storedCursor: string | undefined;

  constructor(
    private _storage: VectorStorage,
    private _key: string,
    private _current: () => Places,
    private _failed: (e: TidewireError) => void,
    private _scrollback: CursorOwner | undefined,
  ) {}

  /** Returns the stored vector; undefined if there is none, and an empty one if it cannot be read. */
  _load(): Promise<Places | undefined> {
    const vector = this._read(this._key);
    const scrollback = this._scrollback;
    if (!scrollback) return vector;
    return vector.then(async (at) => {
      const cursor = at?.size ? await this._read(this._key + CURSOR_SUFFIX) : undefined;
      // A cursor after the vector belongs to another one, and would repeat what the subscription delivers.
      if (at && cursor?.size && ![...cursor].some(([p, pos]) => after(pos, at.get(p) ?? [p, 0, 0]))) scrollback._restored = cursor;
      return at;
    });
  }

  private _read(key: string): Promise<Places | undefined> {
    const read = async (): Promise<Places | undefined> => {
      const text = await this._storage.getItem(key);
      return text ? places(JSON.parse(text)) : undefined;
    };
    // Report the error later, even if getItem throws at once, so that the application can add its listeners first.
    return read().catch((error: unknown) => {
      this._fail('read', key, error);
      return new Map();
    });
  }

  /** Called when the vector or the cursor has changed. */
  _touch(): void {
    this._timer ??= setTimeout(() => void this._flush(), SAVE_MS);
  }

  /** Stores a changed vector now. Resolves when it is stored. */
  async _flush(): Promise<void> {
    if (this._timer) {
      clearTimeout(this._timer);
      this._timer = undefined;
      if (!this._asked++) this._writing = this._write();
    }
    return this._writing;
  }

  /** Writes one vector after the other, so that an older one never replaces a newer one. */
  private async _write(): Promise<void> {
    do {
      this._asked = 1;
      try {
        const vector = JSON.stringify(vectorOf(this._current()));
        // The cursor comes first, so that a crash cannot leave a new vector beside the cursor of an older start.
        const cursor = this._scrollback?._cursor;
        if (cursor && cursor !== this._storedCursor) {
          try {
            const stored = this._storage.setItem(this._key + CURSOR_SUFFIX, cursor);
            if (stored instanceof Promise) await stored;
            this._storedCursor = cursor;
          } catch (error) {
            await this._dropCursor(error);
          }
        }
        const written = this._storage.setItem(this._key, vector);
        if (written instanceof Promise) await written; // other storages have already written, which matters if the page is being closed
      } catch (error) {
        this._fail('write', this._key, error);
      }
    } while (--this._asked);
  }

  /** Lets the vector be stored without its cursor. Rejects if the storage keeps an older one, which would mislead. */
  private async _dropCursor(cause: unknown): Promise<void> {
    const key = this._key + CURSOR_SUFFIX;
    this._storedCursor = undefined;
    const stored = await this._storage.getItem(key);
    if (stored && stored !== NO_CURSOR) await this._storage.setItem(key, NO_CURSOR);
    this._fail('write', key, cause);
  }

  private _fail(what: string, key: string, cause: unknown): void {
    this._failed(new TidewireError('storage', `cannot ${what} the vector under ${key}: ${cause}`, { cause }));
  }
}
