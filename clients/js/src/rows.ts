import type { Answer } from './connection.js';
import type { StoredList } from './layers.js';
import type { ListOptions } from './list.js';
import type { Message } from './message.js';
import { after, places, vectorOf, type Places, type Position } from './position.js';
import { isLater, Table, type Newest } from './table.js';

const DAY_MS = 86_400_000;
const SLACK = 3; // a list with a limit may start with this many times its rows, since to resume is cheaper

/** Returns a record's key in the form of the `next` of a page by key. */
const hexOf = (r: Newest): string => (r._hex ??= 'k' + encodeURIComponent(r._subject.slice(r._subject.indexOf('/', 1) + 1))
  .replace(/%25(..)|%(..)|./g, (c, escaped?: string, byte?: string) => escaped ?? byte ?? c.charCodeAt(0).toString(16)).toLowerCase());

const byKey = (x: Newest, y: Newest): number => (hexOf(x) < hexOf(y) ? -1 : 1);

const orders = {
  'key': byKey,
  '-key': (x: Newest, y: Newest): number => byKey(y, x),
  '-changed': (x: Newest, y: Newest): number => y._timestamp - x._timestamp || y._at[0] - x._at[0] || y._at[1] - x._at[1] || y._at[2] - x._at[2],
};

/** Returns whether a list can have this order. @internal */
export const isOrder = (order: string): boolean => Object.keys(orders).includes(order);

/** Returns whether a vector has everything up to a position. @internal */
export const reaches = (at: Places | undefined, pos: Position): boolean => !after(pos, at?.get(pos[0]) ?? [0, 0, 0]);

/**
 * The table of a list. With pages it has only the keys up to `_next`: a change of a later key would leave a hole
 * before it, and its page will bring it.
 *
 * @internal
 */
export class Rows extends Table {
  /** Where the next page starts; undefined: all keys are loaded. */
  _next: string | undefined;
  /** When the rows were last known to be up to date; undefined: they were never loaded. */
  _asOf: number | undefined;
  /** While a page is loaded: the changes since it was asked for. Undefined again if the list has subscribed since. */
  _during: Map<string, Newest> | undefined;
  /** The node sends no changes of keys beyond `_next`, so a further page needs a new subscription. */
  _isBounded = false;
  /** Only this many rows are shown, until the whole state comes. */
  _window = Infinity;

  private _keyAt = 0; // if rows move within the list: how many segments precede their own keys
  private _wholeAt = 0; // when the server last sent the whole state
  private _firstNext: string | undefined; // the `next` of the first page, until `live`
  private _sorted: Newest[] = [];
  private _shown: ReadonlyMap<string, Message> = new Map();

  /**
   * Only new rows can start from a stored list. Rows that have had a subscription may hold the beginning of a whole
   * state, which would replace the stored rows at the next `live`.
   */
  constructor(private _order: NonNullable<ListOptions['order']>, stored?: StoredList) {
    super();
    if (stored) this._restore(stored);
  }

  /** A day has passed since the whole state. Only that shows which keys retention has removed without a null. */
  get _isOld(): boolean {
    return Math.abs(Date.now() - this._wholeAt) > DAY_MS;
  }

  /** Some rows are beyond the window. */
  get _hasHidden(): boolean {
    return this._all.size > this._window;
  }

  override _begin(a: Answer): void {
    super._begin(a);
    this._isBounded = !!a.within && this._order !== '-changed';
    this._keyAt = Number(a.key_at ?? 0);
    if (a.recovered) return;
    this._firstNext = a.next;
    this._wholeAt = Date.now();
  }

  override _receive(a: Answer, pos: Position, frame: string): Newest | undefined {
    // The row may be moving. Its record comes before the next `at`, or not at all, so the changes wait for that.
    if (a.null && this._keyAt) this._isSettled = false;
    return super._receive(a, pos, frame);
  }

  override _settle(apply: (r: Newest) => void): void {
    if (this._isWhole) {
      this._next = this._firstNext;
      this._window = Infinity;
    }
    super._settle(apply);
  }

  override _apply(r: Newest): boolean {
    this._during?.set(r._at[0] + r._subject, r);
    const next = this._next;
    // With -changed, every change belongs before all that is loaded.
    const isBeyond = next && (this._order === 'key' ? hexOf(r) > next : this._order === '-key' && hexOf(r) < next);
    return !isBeyond && super._apply(r);
  }

  /** Adds a page. It may be older or newer than the changes that have arrived meanwhile: the newer record wins. */
  _addPage(records: Newest[], next: string | undefined): void {
    const during = this._during as Map<string, Newest>;
    this._during = undefined;
    this._next = next;
    for (const r of [...records, ...during.values()]) {
      this._apply(r);
      this._latest = Math.max(this._latest, r._timestamp);
    }
  }

  /** A page may have a row at its new subject before the null of the old one has come, or the reverse. */
  private _dropMoved(): void {
    if (!this._keyAt) return;
    const latest = new Map<string, Newest>();
    for (const r of this._all.values()) {
      r._ownKey ??= r._subject.split('/').slice(2 + this._keyAt).join('/');
      const other = latest.get(r._ownKey);
      const isKept = !other || isLater(r, other);
      if (isKept) latest.set(r._ownKey, r);
      if (other) this._all.delete((isKept ? other : r)._subject);
    }
  }

  /** Returns the rows in order: the same map as the last time if nothing has changed. */
  _records(): ReadonlyMap<string, Message> {
    this._dropMoved();
    // Rows that were sorted before come first, which makes sorting fast.
    const kept = this._sorted.filter((r) => this._all.get(r._subject) === r);
    const before = this._sorted;
    const sorted = [...new Set([...kept, ...this._all.values()])].sort(orders[this._order]).slice(0, this._window);
    this._sorted = sorted;
    if (sorted.length !== before.length || sorted.some((r, i) => r._row !== before[i]?._row)) {
      this._shown = new Map(sorted.map((r) => [r._subject, (r._row ??= r._message())]));
    }
    return this._shown;
  }

  /**
   * Returns the list in the form in which it is cached, or undefined if it is not loaded or its vector is ahead of its
   * rows.
   */
  _storedList(): StoredList | undefined {
    if (!this._at || !this._isSettled || !this._asOf) return undefined;
    this._dropMoved();
    return { _head: { at: vectorOf(this._at), next: this._next, asOf: this._asOf, wholeAt: this._wholeAt }, _all: new Map(this._all) };
  }

  private _restore({ _head: head, _all: all }: StoredList): void {
    this._during = new Map();
    this._addPage([...all.values()], head.next);
    this._at = places(head.at);
    this._asOf = head.asOf;
    this._wholeAt = head.wholeAt;
  }

  /** If there are far more rows than wanted, shows only those, and drops the vector: the server then sends only those. */
  _shorten(wanted: number): boolean {
    if (this._all.size <= SLACK * wanted) return false;
    this._window = wanted;
    this._at = undefined;
    return true;
  }
}
