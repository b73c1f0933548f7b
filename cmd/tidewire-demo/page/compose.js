// The chat's form. Its messages wait in the client's store, so they outlast flight mode and a reload.
import { CHAT, MID, chatLine, hasArrived, keepEnd, removeUnsent, unsent } from './chat.js';
import { $, element } from './dom.js';
import { keepField } from './storage.js';

const newMid = () => [...crypto.getRandomValues(new Uint8Array(16))].map((b) => b.toString(16).padStart(2, '0')).join('');

// limitLength refuses a longer text with a message. The attribute maxlength would cut a pasted one without any.
function limitLength(id, most) {
  const check = () => {
    const { length } = [...$(id).value.trim()];
    $(id).setCustomValidity(length >= 1 && length <= most ? '' : `Write 1 to ${most} characters. This text has ${length}.`);
  };
  $(id).addEventListener('input', check);
  check();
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

/**
 * mayLoseMessage returns whether only this page has a message. The field is emptied before the store has its text,
 * and a browser may forbid the store. On a slow disk, the record can come back from Kafka first.
 */
export const mayLoseMessage = (client) => client.pending.some((p) => !p.isStored && !hasArrived(p.mid));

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
  addEventListener('beforeunload', (event) => mayLoseMessage(client) && event.preventDefault());

  keepField('name', `guest-${newMid().slice(0, 4)}`);
  const saveDraft = keepField('text');
  limitLength('name', 30);
  limitLength('text', 500);
  $('say').addEventListener('submit', (event) => {
    event.preventDefault();
    const text = $('text').value.trim(), from = $('name').value.trim();
    send(client, { from, text }, newMid());
    $('text').value = '';
    saveDraft();
    showUnsent();
    $('chat-log').scrollTop = $('chat-log').scrollHeight;
  });
}
