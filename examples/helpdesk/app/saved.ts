// The app saves drafts and notices in localStorage, because a write there is done at once and all tabs see it.
import { useSyncExternalStore } from 'react';
import { k, me } from './client';

const PREFIX = `helpdesk/${encodeURIComponent(me)}/`;
const listeners = new Set<() => void>();
let items: Record<string, unknown> = {};

function load() {
  try {
    const keys = Object.keys(localStorage).filter((key) => key.startsWith(PREFIX));
    items = Object.fromEntries(keys.map((key) => [key.slice(PREFIX.length), JSON.parse(localStorage.getItem(key)!)]));
  } catch {
    // A browser that blocks cookies has no localStorage, so its items last as long as the page.
  }
  for (const listener of listeners) listener();
}
load();
addEventListener('storage', load);

/** Saves an item, or deletes it if the value is undefined. */
export function save(key: string, value: unknown) {
  if (k.state === 'closed') return; // The logout fails the waiting requests, which must leave no notices behind.
  items = { ...items, [key]: value };
  try {
    if (value === undefined) localStorage.removeItem(PREFIX + key);
    else localStorage.setItem(PREFIX + key, JSON.stringify(value));
  } catch {
    // The item is still in memory.
  }
  for (const listener of listeners) listener();
}

/** Returns the keys and values of the items whose keys begin with a prefix. */
export function saved<T>(prefix: string): [string, T][] {
  return Object.entries(items).filter(([key, value]) => key.startsWith(prefix) && value !== undefined) as [string, T][];
}

/** Does what `saved` does, and renders again when any tab changes an item. */
export function useSaved<T>(prefix: string): [string, T][] {
  useSyncExternalStore(onChange, () => items);
  return saved<T>(prefix);
}

function onChange(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** Deletes all items of this user. Call it after the logout. */
export function clearSaved() {
  for (const key of Object.keys(localStorage)) if (key.startsWith(PREFIX)) localStorage.removeItem(key);
}
