import { useState, useSyncExternalStore, type FormEvent } from 'react';
import type { Tidewire } from 'tidewire';
import { forgetCancellations, hasUnsent } from './cancellations';
import { client, login } from './client';

// A login or logout in another tab ends this one.
addEventListener('storage', ({ key }) => key === 'login' && location.reload());

const onPending = (changed: () => void) => client?.on('pending', changed) ?? (() => {});

export function LogIn() {
  const isWaiting = useSyncExternalStore(onPending, hasUnsent);
  const [note, setNote] = useState('');
  const logIn = async (event: FormEvent<HTMLFormElement>) => {
    event.preventDefault();
    setNote('Logging in…');
    try {
      const body = String(new FormData(event.currentTarget).get('user'));
      const answer = await (await fetch('/login', { method: 'POST', body, signal: AbortSignal.timeout(10_000) })).json();
      // The time makes each login a change, which the other tabs need to hear of it.
      localStorage.setItem('login', JSON.stringify({ ...answer, at: Date.now() }));
      location.reload();
    } catch {
      setNote('The shop does not answer. Try again.');
    }
  };
  return (
    <form onSubmit={logIn}>
      {login && <p>Your session has ended. {isWaiting && `Log in as ${login.user} to send your cancellations.`}</p>}
      <input name="user" aria-label="Name" placeholder="anna" defaultValue={login?.user} required /> <button>Log in</button>
      <p role="alert">{note}</p>
    </form>
  );
}

export async function logOut(k: Tidewire) {
  if (hasUnsent() && !confirm('A cancellation has not been sent. Log out and delete it?')) return;
  await k.logout().catch(() => alert('This browser may still have your orders: delete its data for this site.'));
  forgetCancellations();
  localStorage.removeItem('login');
  navigator.sendBeacon('/logout'); // A beacon outlives the page. Without a network the session expires by itself.
  location.reload();
}
