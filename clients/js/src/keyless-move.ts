import { now } from './clock.js';
import { newID } from './id.js';
import { movedPublish, type Verdict } from './keyless-publish.js';
import type { Items } from './store-items.js';
import { Tabs } from './tabs.js';
import type { Tokens } from './tokens.js';
import { claimsOf, isSame, keptClaims, merged, type Identity } from './user.js';

const KEYLESS = 'tidewire//';
// This item has the form of an owner, so that clients without a key stay out of a part that is half moved.
const MARKER = 'session/moving';
// After this time, a publish that the store fails to read no longer blocks the move, and so the key's whole part.
const UNREADABLE_TIMEOUT_MS = 5000;

/** A part is what the store has under one prefix. */
interface Part {
  _keys: string[];
  /** The owner is undefined if it is corrupt or of a newer format. */
  _owner: Identity | undefined;
}

/** The marker is stored as JSON. Release 0.12.0 wrote no verdict. */
interface Marker {
  /** This is the key to which the items move. */
  user: string;
  verdict?: Verdict;
}

const isOwnerItem = (key: string): boolean => key.startsWith('session/');
/** @internal */
export const isListItem = (key: string): boolean => /^(list|used|more)\//.test(key);
const isNobody = (who: Identity): boolean => !who.user && !Object.keys(claimsOf(who)).length;
const twice = <T>(call: () => Promise<T>): Promise<T> => call().catch(call);

/**
 * Returns whether the key or a node shows that the client's user is `owner`. Unlike `isSame`, it needs evidence. A
 * token alone is none, because an app may still have the previous user's token when it already has the next one's key.
 */
function isProven(owner: Identity, { _who: who, _isConfirmed: isConfirmed }: Tokens, storeKey: string): boolean {
  if (!isSame(owner, who)) return false;
  const id = owner.user ?? owner.sub;
  if (id === storeKey || (who.user && (owner.user || who.user === id))) return true;
  if (!isConfirmed) return false;
  const [before, after] = [claimsOf(owner), claimsOf(who)];
  // If no node has named a claim, any claim may be the user's, so all of them must be equal.
  const names = [keptClaims(owner), keptClaims(who), owner.user ? [] : Object.keys(before)].find((some) => some.length);
  return !!names?.every((name) => before[name] === after[name]);
}

/**
 * Returns whether the key's part may have sent publishes, which the keyless ones would replace. It has not if it has
 * never reached a node, but only a cluster that names its users leaves a trace of that.
 */
const isInUse = (to: Part, from: Part): boolean => !!to._keys.length && (!!to._owner?.user || !from._owner?.user);

/**
 * Moves what was stored without a `storeKey` into the part of its owner's key.
 *
 * 1. The marker is written first and deleted last. While it exists, only its key continues the move, so a crash cannot
 *    divide the items between two users. It also keeps the verdict on the publishes, which the move would change.
 * 2. Each item is deleted only after its copy exists, and before the next one is copied, so the move needs little room.
 * 3. No item of the key's part is overwritten, because it is either the newer one or the copy from before a crash.
 * 4. The client uses its part only after `_run` has resolved. Otherwise it could send a publish whose original is still
 *    there, and a later move would bring that publish back.
 * 5. A publish that cannot be read stays behind with the marker, so the key's next client tries it again.
 *
 * @internal
 */
export class KeylessMove {
  private _from: Items;
  private _isDue = (): boolean => true;
  private _running: Promise<unknown> | undefined;
  private _wasInUse: boolean | undefined; // The key's part was in use before this client wrote to it.
  private _failingSince = new Map<string, number>(); // Reading each of these items has failed since this time.

  /** `moved` is called after a move, before `_run` resolves. */
  constructor(private _to: Items, private _storeKey: string, private _format: number, private _tokens: Tokens, private _moved: () => void) {
    this._from = _to._under(KEYLESS);
  }

  /** Moves the items if they are this key's. Later calls read the store only when that has become likely. */
  async _run(): Promise<void> {
    await this._running;
    if (!this._isDue()) return;
    await (this._running ??= this._ifOwned((from, to, marker) => this._move(from, to, marker)).finally(() => (this._running = undefined)));
  }

  /**
   * Deletes the items for a logout, if they are this key's. Their owner goes last, so that nobody else gets a rest.
   * Returns whether items stay that may be this user's.
   */
  _discard(): Promise<boolean> {
    return this._ifOwned(async (from) => {
      for (const key of from._keys.filter((one) => !isOwnerItem(one))) await this._from._delete(key);
      await this._deleteOwner(from);
    });
  }

  /** Runs the job if the items are this key's. Returns whether there are items of which that is still unknown. */
  private async _ifOwned(job: (from: Part, to: Part, marker?: Marker) => Promise<void>): Promise<boolean> {
    const decide = async (): Promise<boolean> => {
      const [from, to] = await Promise.all([this._readPart(this._from), this._readPart(this._to)]);
      this._wasInUse ??= isInUse(to, from);
      if (!isNobody(from._owner ?? {})) await this._tokens._awaitFirstToken();
      const marker = await this._readMarker();
      const isOwned = (): boolean | undefined => {
        const who = this._tokens._who;
        if (!from._owner || !to._owner) return false;
        if (marker) return marker.user === this._storeKey;
        // A key that is already in use is not the first one. Its app may also have a client without a login.
        if (isNobody(from._owner)) return !!from._keys.length && !to._keys.length;
        if (!isSame(to._owner, who) || !isSame(from._owner, merged(to._owner, who))) return false;
        return isProven(from._owner, this._tokens, this._storeKey) || (this._tokens._isConfirmed ? false : undefined);
      };
      this._isDue = () => !!isOwned();
      if (!isOwned()) return isOwned() === undefined && !from._keys.every(isOwnerItem);
      this._isDue = () => true; // A job that fails may have begun, so it must be completed.
      await job(from, to, marker);
      this._isDue = () => false;
      return false;
    };
    if ((await this._from._list()).length) return new Tabs(KEYLESS, () => {})._withLock(MARKER, decide);
    this._isDue = () => false;
    return false;
  }

  private async _move(from: Part, to: Part, marker?: Marker): Promise<void> {
    const { _keys: keys, _owner: owner = {} } = from;
    // A move of 0.12.0 has written to the key's part itself, so that part says nothing about its publishes.
    const verdict = marker?.verdict ?? (isNobody(owner) ? 'ownerless' : this._wasInUse && !marker ? 'outdated' : 'send');
    const write = (items: Items, key: string, text: string): Promise<unknown> => twice(() => items._write(key, text)).catch(async () => {
      // The store is probably full, and lists can be downloaded again.
      for (const list of keys.filter(isListItem)) await this._from._delete(list);
      if (!isListItem(key)) await items._write(key, text);
    });
    await write(this._from, MARKER, JSON.stringify({ format: this._format, user: this._storeKey, verdict }));
    // Without Web Locks, a client with another key may have written the marker at the same time.
    if ((await this._readMarker())?.user !== this._storeKey) return;
    if (!isNobody(owner)) {
      const session = to._keys.find(isOwnerItem);
      const text = JSON.stringify({ format: this._format, ...merged(owner, to._owner ?? {}) });
      await write(this._to, session ? `${session}/owner` : `session/${newID()}`, text);
    }
    const others = keys.filter((key) => !isOwnerItem(key) && !isListItem(key));
    let isComplete = true;
    for (const key of [...others, ...keys.filter(isListItem)]) {
      const text = await twice(() => this._from._read(key)).catch((error: unknown) => this._giveUp(key, error));
      if (text === false && !isListItem(key)) {
        isComplete = false;
        continue;
      }
      const copy = text && (await this._copyOf(key, text, keys, verdict));
      if (copy) await write(this._to, ...copy);
      await this._from._delete(key);
    }
    if (isComplete) await this._deleteOwner(from);
    this._moved();
  }

  /** Returns the key and the text of an item's copy, unless it needs none. `keys` are those of the keyless part. */
  private async _copyOf(key: string, text: string, keys: string[], verdict: Verdict): Promise<[string, string] | undefined> {
    if (await this._to._read(key)) return undefined;
    if (!key.startsWith('out/')) return [key, text];
    const entryKey = key.slice('out/'.length);
    // A refusal or a sent request wins over the waiting item that a crash has left beside it.
    for (const later of [`back/${entryKey}`, `wait/${entryKey}`]) if (keys.includes(later) || (await this._to._read(later))) return undefined;
    return movedPublish(entryKey, text, verdict);
  }

  /** Returns false if the move goes on without an item that cannot be read, and throws if it must wait for it. */
  private _giveUp(key: string, error: unknown): false {
    const since = this._failingSince.get(key) ?? now();
    this._failingSince.set(key, since);
    if (!isListItem(key) && now() - since < UNREADABLE_TIMEOUT_MS) throw error;
    return false;
  }

  private async _deleteOwner({ _keys: keys }: Part): Promise<void> {
    const sessions = keys.filter((one) => isOwnerItem(one) && one !== MARKER);
    for (const key of [...sessions, MARKER]) await this._from._delete(key);
  }

  /** Returns the marker of a move that has begun. One that is corrupt names no key. */
  private async _readMarker(): Promise<Marker | undefined> {
    const text = await this._from._read(MARKER);
    return text ? { user: '', ...this._parse(text) } : undefined;
  }

  private async _readPart(items: Items): Promise<Part> {
    const keys = await items._list();
    let owner: Identity = {};
    for (const key of keys.filter((one) => isOwnerItem(one) && one !== MARKER)) {
      const stored = this._parse((await items._read(key)) ?? '{}');
      if (!stored) return { _keys: keys, _owner: undefined };
      owner = merged(isSame(owner, stored) ? owner : {}, stored);
    }
    return { _keys: keys, _owner: owner };
  }

  private _parse(text: string): Identity | undefined {
    try {
      const stored = JSON.parse(text) as Identity & { format: number };
      return stored.format > this._format ? undefined : stored;
    } catch {
      return undefined;
    }
  }
}
