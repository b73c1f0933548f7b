// The app's part of push notifications: it registers this browser, and confirms what it has shown.
import { useEffect, useState, useSyncExternalStore } from 'react';
import { subject, type TidewireError } from 'tidewire';
import { useList } from 'tidewire/react';
import { k, me } from './client';
import { show } from './notices';

// While a cache with this name exists, worker.js shows no notifications. A worker cannot read localStorage.
const MUTED = 'helpdesk-muted';

/** Tells the notifier that the user has seen a ticket's comments up to this one. A hidden tab shows nothing. */
export function useReceipt(ticket: number, comment: number | undefined) {
  const isVisible = useSyncExternalStore(onVisibility, () => document.visibilityState === 'visible');
  useEffect(() => {
    if (isVisible && comment) k.publish(subject('receipts', `${me}/${ticket}`), { comment }).catch(dismiss);
  }, [ticket, comment, isVisible]);
}

function onVisibility(changed: () => void) {
  document.addEventListener('visibilitychange', changed);
  return () => document.removeEventListener('visibilitychange', changed);
}

// A lost receipt costs at most one needless notification, so the user is not told.
function dismiss({ mid }: TidewireError) {
  if (mid) k.dismiss(mid).catch(() => {});
}

/** Shows a button until the notifier knows this browser, and again when it has forgotten it or has new keys. */
export function NotifyMe() {
  const { rows, asOf } = useList<PushSubscriptionJSON>(k, `${subject('devices', me)}/*`, { store: false });
  const [endpoint, setEndpoint] = useState<string>();
  useEffect(() => void usableEndpoint().then(setEndpoint, () => {}), [rows]); // without a network it stays as it is
  // Only Apple's browsers have standalone.
  if (!('PushManager' in window)) return 'standalone' in navigator && !navigator.standalone && <small>For notifications, add this page to the Home Screen</small>;
  if (asOf === undefined) return null;
  if (endpoint && rows.some((row) => row.value?.endpoint === endpoint)) return <small>Notifications are on</small>;
  return <button onClick={() => void register().catch((error: Error) => show({ refused: `No notifications: ${error.message}` }))}>Notify me</button>;
}

async function register() {
  if ((await Notification.requestPermission()) !== 'granted') throw new Error('the browser does not allow them.');
  const applicationServerKey = await pushKey();
  // The old subscription may be gone, have old keys, or be that of the previous user of this browser.
  await unregister();
  if (await subscription()) throw new Error('the browser keeps its old subscription.');
  const { pushManager } = await navigator.serviceWorker.ready;
  const device = await pushManager.subscribe({ userVisibleOnly: true, applicationServerKey });
  await caches.delete(MUTED);
  await k.publish(deviceSubject(device), device.toJSON());
}

/**
 * Ends this browser's notifications, and removes those that it shows. Call it before the logout.
 * It can reject or hang, as in Firefox without a network. The worker then shows no more pushes, and unsubscribes at the next one.
 */
export async function unregister() {
  await caches.open(MUTED).catch(() => {}); // With a full disk the other steps must still run.
  await Promise.all([closeNotifications().catch(() => {}), unsubscribe()]);
}

async function closeNotifications() {
  const worker = await navigator.serviceWorker.getRegistration();
  for (const shown of (await worker?.getNotifications()) ?? []) shown.close();
}

async function unsubscribe() {
  const device = await subscription();
  if (!device) return;
  // Without a network the tombstone is lost. Then the push service tells the notifier that the device is gone.
  const forgotten = k.publish(deviceSubject(device), null, { signal: AbortSignal.timeout(3000) }).catch(dismiss);
  await device.unsubscribe().finally(() => forgotten);
}

// Push services refuse all messages for a subscription that was made with another key.
async function usableEndpoint() {
  const device = await subscription();
  if (!device || (await caches.has(MUTED))) return undefined;
  const base64 = btoa(String.fromCharCode(...new Uint8Array(device.options.applicationServerKey!)));
  const base64url = base64.replace(/\+/g, '-').replace(/\//g, '_').replace(/=/g, '');
  return base64url === (await pushKey()) ? device.endpoint : undefined;
}

async function pushKey() {
  const response = await fetch('/push-key', { signal: AbortSignal.timeout(10_000) });
  if (!response.ok) throw new Error(`the backend answers ${response.status}.`);
  return response.text();
}

async function subscription() {
  return (await navigator.serviceWorker?.getRegistration())?.pushManager?.getSubscription();
}

// Each subscription has a public key of its own, whose end serves as its id.
function deviceSubject(device: PushSubscription) {
  return subject('devices', `${me}/${device.toJSON().keys!.p256dh.slice(-16)}`);
}
