import type { Answer } from './connection.js';
import { message, type Message } from './message.js';
import { after, places, position, type Places, type Position } from './position.js';

/** The frames of the messages that applications have of states. */
const frames = new WeakMap<object, string>();

/** `prev` depends on where the node has read a record, so it does not count. */
const content = (frame = ''): string => frame.replace(/,"prev":\[.*?\]/, '');

/** The newest record of a key. @internal */
export class Newest {
  constructor(private _answer: Answer | undefined, readonly _at: Position, readonly _frame: string) {}

  readonly _subject = String((this._answer as Answer).subject);
  _timestamp = Number((this._answer as Answer).ts);
  readonly _isNull = (this._answer as Answer).null === true;
  readonly _isLeft = (this._answer as Answer).left;
  /** For a list: the message that all its snapshots share. */
  _row: Message | undefined;
  /** For a list: the key's bytes as hexadecimal digits, which sort as the bytes do. */
  _hex: string | undefined;
  /** For a list of a sorted mapping: the end of the subject, which stays when the row moves. */
  _ownKey: string | undefined;

  /**
   * Returns the record as a message for one subscription. Each call returns a new object, so that an application can
   * change its own.
   */
  _message(): Message {
    const a = this._answer ?? (JSON.parse(this._frame) as Answer);
    this._answer = undefined;
    const m = message(a, [...this._at], this._frame);
    frames.set(m, this._frame);
    return m;
  }

  /** Returns whether another record has the same place and content. */
  _isLike(r: Newest | undefined): boolean {
    return r === this || (!!r && content(r._frame) === content(this._frame));
  }

  /** The position does not tell: a record changes if the nodes get another format or other fields. */
  _equals(m: Message | undefined): boolean {
    return !!m && content(frames.get(m)) === content(this._frame);
  }
}

/** Returns the record of a frame. Throws if it is not one. @internal */
export function newest(frame: string): Newest {
  const a = JSON.parse(frame) as Answer;
  const r = new Newest(a, position(a.pos), frame);
  r._row = r._message();
  return r;
}

const deletion = (r: Newest): number => Number(r._isNull && !r._isLeft);

/** Orders changes of one key in several partitions. */
const byTime = (x: Newest, y: Newest): number => x._timestamp - y._timestamp || deletion(x) - deletion(y) || x._at[0] - y._at[0];

/** Returns whether a record is a later change of a key than another. @internal */
export const isLater = (r: Newest, than: Newest): boolean => (than._at[0] === r._at[0] ? after(r._at, than._at) : byTime(than, r) <= 0);

/**
 * The current state of a subject: the newest record of each key. Records that arrive before the `live` op wait for it,
 * so nobody sees half a state.
 *
 * @internal
 */
export class Table {
  /** By subject, the newest change last. */
  _all = new Map<string, Newest>();
  /** Everything up to here has arrived; undefined: the whole state is needed. */
  _at: Places | undefined;
  /** No records wait for `live`, so `_all` is the state at `_at`. */
  _isSettled = true;
  /** The waiting records are the whole state, and not only what has changed. */
  _isWhole = false;
  /** The latest time of all records. */
  _latest = 0;

  private _coming = new Map<string, Newest>(); // by partition and subject
  private _latestBefore = 0; // the value of _latest when the server answered the last `sub`

  /** Handles `subbed`. */
  _begin(a: Answer): void {
    this._at = places(a.at);
    this._isSettled = false;
    this._latestBefore = this._latest;
    if (a.recovered) return;
    this._isWhole = true;
    this._coming.clear();
  }

  /** Handles `msg`. Returns the record, if the caller must apply it now. */
  _receive(a: Answer, pos: Position, frame: string): Newest | undefined {
    const at = this._at?.get(pos[0]);
    if (!this._at || (at && !after(pos, at))) return undefined;
    this._at.set(pos[0], pos);
    const r = new Newest(a, pos, frame);
    if (!r._subject.includes('/', 1)) return undefined; // a record without a key has no state
    // A node that does not know when a key was deleted sends 0. The deletion is later than all records that have
    // arrived before it.
    r._timestamp ||= this._isSettled ? this._latest : this._latestBefore;
    this._latest = Math.max(this._latest, r._timestamp);
    if (this._isSettled) return r;
    const key = pos[0] + r._subject;
    this._coming.delete(key); // so that the newest change is last
    this._coming.set(key, r);
    return undefined;
  }

  /**
   * Makes a record the newest of its key, unless a later one is known. A key may have records in several partitions, as
   * after a topic has grown: its latest change counts.
   */
  _apply(r: Newest): boolean {
    const had = this._all.get(r._subject);
    if (had && !isLater(r, had)) return false;
    this._all.delete(r._subject);
    if (!r._isNull) this._all.set(r._subject, r);
    return true;
  }

  /** Handles `live`: calls `apply` with each record that has waited. */
  _settle(apply: (r: Newest) => void): void {
    const before = this._all;
    if (this._isWhole) this._all = new Map();
    // The partitions arrive at the same time, so an older record may follow a deletion.
    for (const r of [...this._coming.values()].sort(byTime)) {
      const had = before.get(r._subject);
      if (had?._row && r._isLike(had)) r._row = had._row;
      apply(r);
    }
    this._coming.clear();
    this._isWhole = false;
    this._isSettled = true;
  }
}
