// The chat's form. Its messages wait in the client's store, so they outlast flight mode and a reload.
import { CHAT, MID, chatLine, hasArrived, keepEnd, removeUnsent, unsent } from './chat.js';
import { $, element } from './dom.js';

const newMid = () => [...crypto.getRandomValues(new Uint8Array(16))].map((b) => b.toString(16).padStart(2, '0')).join('');

/**
 * keepTyped restores a field after a reload, and returns a function that saves it.
 * @type {(id: string, initial: string) => () => void}
 */
function keepTyped(id, initial) {
  const key = `tidewire-demo ${id}`;
  try {
    $(id).value = sessionStorage.getItem(key) ?? ($(id).value || initial);
  } catch {
    $(id).value ||= initial; // The browser forbids storage.
    return () => {};
  }
  const save = () => sessionStorage.setItem(key, $(id).value);
  $(id).addEventListener('input', save);
  save();
  return save;
}

function button(text, act) {
  const b = element('button', text);
  b.addEventListener('click', (event) => {
    if (event.detail > 1) return; // The second click of a double click hits the next message's button.
    $('text').focus(); // The button disappears with its click.
    act();
  });
  return b;
}

// mark shows a message that has no record yet, with its state.
function mark({ mid, value }, kind, state, ...buttons) {
  if (!unsent.has(mid)) unsent.set(mid, chatLine(String(value?.from), String(value?.text)));
  const li = unsent.get(mid), old = li.querySelector('.meta');
  if (old?.firstChild.data === state) return;
  const meta = element('span', state, 'meta');
  meta.append(...buttons);
  keepEnd(() => {
    old?.remove();
    li.append(meta);
    li.className = kind;
  });
}

function send(client, value, mid) {
  client.publish(CHAT, value, { mid, headers: { [MID]: mid }, ack: 'replicated' }).catch((error) => {
    // The store has most refusals, but not those of a message that it has never taken.
    if (!client.refused.some((p) => p.mid === mid) && !client.pending.some((p) => p.mid === mid)) refuse(client, { mid, value, error });
  });
}

function refuse(client, p) {
  const dismiss = () => {
    client.dismiss(p.mid);
    removeUnsent(p.mid);
  };
  const retry = () => {
    dismiss();
    send(client, p.value, p.mid);
  };
  const state = `${p.error.code === 'uncertain' ? 'maybe not sent' : 'not sent'}: ${p.error.message}`;
  mark(p, 'refused', state, button('Retry', retry), button('Dismiss', dismiss));
}

function stateOf({ isStored }, client) {
  if (client.state === 'live') return 'sending…';
  return isStored ? 'queued' : 'not stored yet';
}

export function showForm(client) {
  let listed = new Set();
  const showUnsent = () => {
    const isShown = (p) => p.subject === CHAT && !hasArrived(p.mid);
    const pending = client.pending.filter(isShown), refused = client.refused.filter(isShown);
    const before = listed;
    listed = new Set([...pending, ...refused].map((p) => p.mid));
    for (const mid of before) {
      if (listed.has(mid) || !unsent.has(mid)) continue;
      if (unsent.get(mid).className === 'refused') removeUnsent(mid); // Another tab has dismissed it.
      else mark({ mid }, 'waiting', 'waiting for its record…');
    }
    for (const p of pending) mark(p, 'waiting', stateOf(p, client));
    for (const p of refused) refuse(client, p);
  };
  for (const event of ['pending', 'refused', 'live', 'connecting']) client.on(event, showUnsent);
  // The field is emptied before the store has the message, and a browser may forbid the store.
  addEventListener('beforeunload', (event) => client.pending.some((p) => !p.isStored) && event.preventDefault());

  keepTyped('name', `guest-${newMid().slice(0, 4)}`);
  const saveDraft = keepTyped('text', '');
  $('say').addEventListener('submit', (event) => {
    event.preventDefault();
    const text = $('text').value.trim(), from = $('name').value.trim();
    if (!text || !from) return;
    send(client, { from, text }, newMid());
    $('text').value = '';
    saveDraft();
    showUnsent();
    $('chat-log').scrollTop = $('chat-log').scrollHeight;
  });
}
