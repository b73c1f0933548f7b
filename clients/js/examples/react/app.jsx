import { StrictMode, useState } from 'react';
import { createRoot } from 'react-dom/client';
import { indexedDBStore, Tidewire } from 'tidewire';
import { usePending, useRefused } from 'tidewire/react';
import { useSubscription } from './useSubscription.js';

const nodes = new URLSearchParams(location.search).getAll('node'); // ?node=host:port&node=…
const client = new Tidewire({
  nodes: nodes.length ? nodes : ['127.0.0.1:8080', '127.0.0.1:8180', '127.0.0.1:8280'],
  store: indexedDBStore(), // Messages wait in it, also over a reload.
  storeKey: 'react',
});
import.meta.hot?.dispose(() => client.close()); // Vite replaces this module when you save it
// A reload would lose a message that is not stored yet, so the browser asks first.
addEventListener('beforeunload', (event) => client.pending.some((one) => !one.isStored) && event.preventDefault());

function Chat() {
  const { messages, state, gap, error } = useSubscription(client, '/chat/general', { last: 20 });
  const [text, setText] = useState('');
  const [failed, setFailed] = useState('');
  const pending = usePending(client);
  const refused = useRefused(client);
  // A message that fails is in `refused`, unless the outbox has not taken it.
  const publish = (value, mid) => client.publish('/chat/general', value, { mid }).catch((e) => {
    if (!client.refused.some((one) => one.mid === e.mid)) setFailed(`“${value.text}” was not sent: ${e.message}`);
  });
  // The second click of a double click would hit the next message's button.
  const once = (act) => (event) => event.detail < 2 && act();
  const send = (event) => {
    event.preventDefault();
    setText('');
    publish({ from: 'react', text });
  };
  return (
    <main>
      <h1>Chat</h1>
      <p role="status">{error ? error.message : state}{gap && `; messages are missing: ${gap.reason}`}</p>
      <ol>{messages.map((m) => <li key={m.position.join()}>{typeof m.value?.text === 'string' ? m.value.text : JSON.stringify(m.value)}</li>)}</ol>
      <form onSubmit={send}>
        <input aria-label="message" value={text} onChange={(e) => setText(e.target.value)} required maxLength={200} /> <button>send</button>
      </form>
      <ul id="unsent">
        {refused.map(({ mid, value, error }) => (
          <li key={mid}>
            {value.text} ({error.message}) <button onClick={once(() => publish(value, mid))}>try again</button>{' '}
            <button onClick={once(() => client.dismiss(mid))}>dismiss</button>
          </li>
        ))}
        {pending.map(({ mid, value, isStored }) => <li key={mid}>{value.text} ({isStored ? 'queued' : 'saving'})</li>)}
      </ul>
      <p role="alert">{failed} {failed && <button onClick={() => setFailed('')}>dismiss</button>}</p>
    </main>
  );
}

const LAST = { history: 1, keep: 1 };

// Every part of a page subscribes by itself: all share one connection, and one subscription on the server.
function Price({ symbol }) {
  const { messages: [quote], state, error } = useSubscription(client, `/prices/${symbol}`, LAST);
  return <li data-state={state} data-n={JSON.stringify(quote?.value?.n)}>{symbol} {JSON.stringify(quote?.value?.bid)} {error?.message ?? (state !== 'live' && state)}</li>;
}

function Prices() {
  const [parts, setParts] = useState(1);
  return (
    <section>
      <h1>Prices</h1>
      <ul id="prices">{Array.from({ length: parts }, (_, i) => <Price key={i} symbol="EURUSD" />)}</ul>
      <button onClick={() => setParts(parts + 1)}>one more</button>
    </section>
  );
}

createRoot(document.getElementById('root')).render(<StrictMode><Chat /><Prices /></StrictMode>);
