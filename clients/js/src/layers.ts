import { newID } from './id.js';
import { places, type Vector } from './position.js';
import { newest, type Newest } from './table.js';
import { FORMAT, type UserStore } from './user-store.js';

/**
 * The head describes a stored list: its vector, where its next page starts, when it was last up to date, and when the
 * node last sent it in full. It is saved as JSON, so the field names must not change.
 *
 * @internal
 */
export interface Head {
  at: Vector;
  next: string | undefined;
  asOf: number;
  wholeAt: number;
}

/** A stored list consists of its head and of its rows by subject. @internal */
export interface StoredList {
  readonly _head: Head;
  readonly _all: ReadonlyMap<string, Newest>;
}

interface Layer {
  _id: string;
  _head: Head;
  _rows: Map<string, Newest | undefined>; // A row that was deleted maps to undefined.
  _keys: string[]; // The layer's items have these keys in the store.
  _size: number;
}

/** A write plan holds the writes that bring a stored list up to date. @internal */
export interface WritePlan {
  _ids: string;
  _size: number;
  /** The last write commits the layer. Until it succeeds, readers see the list as it was before. */
  _writes: [key: string, text: string][];
  /** These are the keys of all the list's layers and chunks after the writes. */
  _keys: string[];
  _done(): void;
}

/**
 * A longer text is stored in chunks of about this many characters. On Android, AsyncStorage accepts a value of over 2
 * MB, but cannot read it back.
 *
 * @internal
 */
export const CHUNK_LENGTH = 600_000;

/** Splits a long text into chunks, without splitting a surrogate pair. */
function chunksOf(text: string): string[] {
  const pieces: string[] = [];
  for (let from = 0; from < text.length;) {
    const to = from + CHUNK_LENGTH + Number(/[\udc00-\udfff]/.test(text.charAt(from + CHUNK_LENGTH)));
    pieces.push(text.slice(from, to));
    from = to;
  }
  return pieces;
}

const magnitude = (rows: number): number => Math.floor(Math.log2(rows || 1));

/**
 * Stores one list as a stack of layers, like a log-structured merge tree, so that a small change causes a small write.
 *
 * The base layer, `list/KEY`, holds all rows at some vector, as in format 1. Each further layer, `more/N/KEY`, holds
 * the changes since the layer below, and names that layer's id. A reader stops at the first layer that is missing or
 * names another id, and still has a consistent list, only an older one.
 *
 * A new layer is merged with the layers below it until the next one's row count reaches a higher power of two. So a row
 * is written about log2(rows) times, and a list has at most about that many layers.
 *
 * @internal
 */
export class Layers {
  private _stack: Layer[] = [];
  private _all = new Map<string, Newest>();

  constructor(private _userStore: UserStore, private _key: string) {}

  get _storedList(): StoredList | undefined {
    const top = this._stack.at(-1);
    return top && { _head: top._head, _all: this._all };
  }

  /**
   * Reads the layers that are not in memory yet. `ids` lists the layers that the last writer left in the store, which
   * may have been another tab. `keys` are the keys that the store has now.
   */
  async _read(ids: string, keys: Set<string>): Promise<void> {
    const stored = ids.split(',');
    const stale = this._stack.findIndex((layer, n) => layer._id !== stored[n] || !layer._keys.every((key) => keys.has(key)));
    if (stale >= 0) {
      this._all = new Map();
      for (const layer of this._stack.splice(0).slice(0, stale)) this._push(layer);
    }
    while (keys.has(this._layerKey(this._stack.length))) {
      const layer = await this._readNextLayer().catch(this._userStore._report);
      if (!layer) return;
      this._push(layer);
    }
  }

  _plan({ _head: head, _all: all }: StoredList): WritePlan {
    const subjects = new Set<string>();
    for (const [subject, r] of all) {
      // Keeping the same object makes the next comparison fast.
      if (r._isLike(this._all.get(subject))) this._all.set(subject, r);
      else subjects.add(subject);
    }
    for (const subject of this._all.keys()) if (!all.has(subject)) subjects.add(subject);

    const below = [...this._stack];
    while (below.length && magnitude((below.at(-1) as Layer)._rows.size) <= magnitude(subjects.size)) {
      for (const subject of (below.pop() as Layer)._rows.keys()) subjects.add(subject);
    }
    // A base layer of format 1 has no id that a new layer could name, so it is rewritten.
    if (!below[0]?._id) below.length = 0;
    const rows = new Map(below.length ? Array.from(subjects, (subject) => [subject, all.get(subject)]) : all);

    const id = newID();
    const frames = [...rows.values()].flatMap((r) => r?._frame ?? []);
    const gone = [...rows.keys()].filter((subject) => !all.has(subject));
    const text = JSON.stringify({ format: FORMAT, id, below: below.at(-1)?._id, ...head, frames, gone });
    const pieces = text.length > CHUNK_LENGTH ? chunksOf(text) : [];
    const writes = pieces.map((chunk, n): [string, string] => [this._chunkKey(id, n), chunk]);
    writes.push([this._layerKey(below.length), pieces.length ? JSON.stringify({ format: FORMAT, id, pieces: pieces.length }) : text]);

    const layer = { _id: id, _head: head, _rows: rows, _keys: writes.map(([key]) => key), _size: text.length };
    const stack = [...below, layer];
    return {
      _ids: stack.map((l) => l._id).join(),
      _size: stack.reduce((size, l) => size + l._size, 0),
      _writes: writes,
      _keys: stack.flatMap((l) => l._keys),
      _done: () => {
        this._stack = stack;
        this._all = new Map(all);
      },
    };
  }

  private _layerKey(n: number): string {
    return n ? `more/${n}/${this._key}` : `list/${this._key}`;
  }

  private _chunkKey(id: string, n: number): string {
    return `more/${id}.${n}/${this._key}`;
  }

  private _push(layer: Layer): void {
    this._stack.push(layer);
    for (const [subject, r] of layer._rows) {
      if (r) this._all.set(subject, r);
      else this._all.delete(subject);
    }
  }

  /**
   * Reads the layer above those in memory. Returns undefined if it is missing or belongs to another stack, and throws
   * if it is corrupt.
   */
  private async _readNextLayer(): Promise<Layer | undefined> {
    const keys = [this._layerKey(this._stack.length)];
    let text = await this._userStore._get(keys[0] as string);
    if (!text) return undefined;
    let stored = JSON.parse(text);
    if (stored.pieces) {
      text = '';
      for (let n = 0; n < stored.pieces; n++) {
        const key = this._chunkKey(stored.id, n);
        const chunk = await this._userStore._get(key);
        if (!chunk) return undefined;
        keys.push(key);
        text += chunk;
      }
      stored = JSON.parse(text);
    }
    const { id = '', below, at, next, asOf, wholeAt, frames, gone = [] } = stored;
    if (below !== this._stack.at(-1)?._id) return undefined;
    places(at);
    if (!(asOf > 0 && wholeAt > 0) || typeof (next ?? '') !== 'string') throw new TypeError('not a list');
    const rows: Layer['_rows'] = new Map();
    for (const r of (frames as string[]).map(newest)) rows.set(r._subject, r);
    for (const subject of gone) rows.set(subject, undefined);
    return { _id: id, _head: { at, next, asOf, wholeAt }, _rows: rows, _keys: keys, _size: text.length };
  }
}
