import { StrictMode, useSyncExternalStore } from 'react';
import { createRoot } from 'react-dom/client';
import { Admin } from './admin';
import { Avatar } from './avatar';
import { k, me } from './client';
import { Desk } from './desk';
import { Notices } from './requests';
import { AGENTS } from './rows';

function onConnection(changed: () => void) {
  const stops = [k.on('live', changed), k.on('connecting', changed), k.on('paused', changed)];
  return () => stops.forEach((stop) => stop());
}

function App() {
  const status = useSyncExternalStore(onConnection, () => (k.state === 'live' ? 'live' : 'offline'));
  return (
    <>
      <header>
        <h1>Helpdesk</h1>
        <span role="status" className={`status ${status}`}>{status}</span>
        <nav aria-label="Log in as">
          {[...AGENTS, 'admin'].map((user) => (
            <a key={user} href={`?as=${user}`} aria-current={user === me}>
              <Avatar user={user} />
              <span className="name">{user}</span>
            </a>
          ))}
        </nav>
      </header>
      {me === 'admin' ? <Admin /> : <Desk />}
      <Notices />
    </>
  );
}

void navigator.serviceWorker?.register('/worker.js');
createRoot(document.getElementById('root')!).render(<StrictMode><App /></StrictMode>);
