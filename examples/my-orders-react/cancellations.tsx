// The app never writes an order, because its copy may be old. It asks the shop, which may refuse.
import { useSyncExternalStore } from 'react';
import type { Message, Reply, Tidewire, TidewireError } from 'tidewire';
import { useRefused } from 'tidewire/react';
import { client, login } from './client';
import { textOf, type Order } from './order';

export interface Cancellation { do: 'cancel'; item: string; placed?: string }

const DAY_MS = 86_400_000; // A cancellation that has waited for longer expires.

export const requestSubject = ({ key }: Order) => `/order-requests/${key}`;

/** Names an order by the subject of its request. Two orders can have the same item. */
export const nameOf = (subject: string, { item }: { item: string }) => `#${subject.split('/').at(-1)} ${item}`;

/** Resolves to whether the shop has cancelled the order. */
export async function cancel(k: Tidewire, order: Order): Promise<boolean> {
  const { item, placed } = order;
  const subject = requestSubject(order);
  if (k.pending.some((request) => request.subject === subject)) return false;
  const name = nameOf(subject, order);
  // A retry keeps the message id of the failed attempt, which may have reached the shop.
  const mid = k.refused.find((request) => request.subject === subject && request.value.placed === placed)?.mid;
  try {
    const reply = await k.request(subject, { do: 'cancel', item, placed }, { mid, expiresMs: DAY_MS });
    keepRefusal(name, reply);
    return !reply.value?.refused;
  } catch (thrown) {
    const error = thrown as TidewireError;
    if (!k.refused.some((request) => request.mid === error.mid)) save(`refused/${error.mid}`, `${name} was not cancelled: ${error.message}`);
    return false;
  }
}

// The client gives a reply to one tab only, and does not keep it. So refusals go into localStorage.
function keepRefusal(name: string, { subject, value }: Message<{ refused?: string }>) {
  if (value?.refused) save(`refused/${subject}`, `${name} was not cancelled: ${textOf(value.refused)}`);
}
client?.on('reply', ({ request, reply }: Reply) => reply && keepRefusal(nameOf(request.subject, request.value), reply));

export const hasUnsent = () => !!client?.pending.some(({ state }) => state === 'queued') || !!client?.refused.length;
export const forgetCancellations = () => keys('').forEach((key) => localStorage.removeItem(PREFIX + key));

/** Shows what was refused or has expired, also after a reload, until the user dismisses it. */
export function Refusals({ k }: { k: Tidewire }) {
  useSyncExternalStore(onStorage, () => keys('refused/').join());
  const failed = useRefused<Cancellation>(k);
  // The second click of a double click would dismiss the next refusal.
  const refusal = (key: string, text: string | null, dismiss: () => unknown) => (
    <p key={key} className="refused" role="alert">{text} <button onClick={({ detail }) => detail < 2 && dismiss()}>OK</button></p>
  );
  return [
    ...keys('refused/').map((key) => refusal(key, localStorage.getItem(PREFIX + key), () => save(key, null))),
    ...failed.map(({ mid, subject, value, error }) => (
      refusal(mid, `${nameOf(subject, value)} ${error.code === 'uncertain' ? 'may not be' : 'was not'} cancelled: ${error.message}`, () => k.dismiss(mid))
    )),
  ];
}

const PREFIX = `cancellations/${encodeURIComponent(login?.user ?? '')}/`;

function keys(start: string): string[] {
  return Object.keys(localStorage).filter((key) => key.startsWith(PREFIX + start)).map((key) => key.slice(PREFIX.length)).sort();
}

function save(key: string, text: string | null) {
  if (client?.state === 'closed') return; // The logout fails the waiting requests, which must leave nothing behind.
  if (text === null) localStorage.removeItem(PREFIX + key);
  else localStorage.setItem(PREFIX + key, text);
  dispatchEvent(new StorageEvent('storage')); // The browser tells only the other tabs.
}

function onStorage(changed: () => void) {
  addEventListener('storage', changed);
  return () => removeEventListener('storage', changed);
}
