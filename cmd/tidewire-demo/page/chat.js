// The chat's lines. A user's own message is shown at once, pale, until its record arrives from Kafka.
import { $, element, isPrintable, put } from './dom.js';

// This header repeats the message id, which subscribers do not get.
export const MID = 'chat-line';

/** @type {Map<string, HTMLElement>} These lines have no record yet. Their keys are message ids. */
export const unsent = new Map();

export const CHAT = '/chat/general';
export const CHAT_PAGE = 20;
const MAX_LINES = 1000;

function newLine(from, text) {
  const li = element('li');
  li.saved = [from, text];
  li.append(element('b', `${from}: `), text);
  return li;
}

/**
 * keepEnd changes the chat, and keeps its last line in view unless the user has scrolled up.
 * @param {() => void} change
 */
export function keepEnd(change) {
  const box = $('chat-log');
  const atEnd = box.scrollHeight - box.scrollTop - box.clientHeight < 30;
  change();
  if (atEnd) box.scrollTop = box.scrollHeight;
}

export function chatLine(from, text) {
  const li = newLine(from, text), lines = $('chat');
  keepEnd(() => {
    lines.append(li);
    while (lines.childElementCount > MAX_LINES) lines.firstChild.remove();
    offerEarlier();
  });
  return li;
}

// contentOf returns the author and the text of a record, whatever its value is.
function contentOf(m) {
  const d = m.value;
  const isMessage = m.kind === 'json' && isPrintable(d?.text) && isPrintable(d.from ?? '?');
  return isMessage ? [String(d.from ?? '?'), String(d.text)] : ['?', { text: d, bytes: '(bytes)', null: '(tombstone)' }[m.kind] ?? m.json];
}

let room; // This is the chat's subscription.
let isLoadingEarlier = false;
let progress = ''; // This note says what has become of the last click for earlier messages.

// endOfChat returns why there are no earlier messages to show, or nothing if there may be some.
function endOfChat() {
  // A full chat drops its first lines, so earlier messages would leave a hole.
  if ($('chat').childElementCount + CHAT_PAGE > MAX_LINES) return `This page shows at most ${MAX_LINES.toLocaleString('en')} messages.`;
  if (room?.hasEarlier !== false) return '';
  return room.lastLimited ? `Earlier messages are out of reach (${room.lastLimited}).` : 'This is the start of the chat.';
}

function offerEarlier(note = progress) {
  progress = note;
  const end = endOfChat(), lines = $('chat').childElementCount;
  if (end && document.activeElement === $('earlier')) $('chat-log').focus({ preventScroll: true });
  // After a reload, only the next page says whether there are more.
  $('earlier').hidden = Boolean(end) || !(room?.hasEarlier ?? lines >= CHAT_PAGE);
  put('earlier-note', end || progress);
  $('earlier-note').hidden = end ? !lines : !progress;
}

async function showEarlier() {
  isLoadingEarlier = true;
  offerEarlier('Loading…');
  const { records = [], error } = await room.earlier({ limit: CHAT_PAGE, signal: AbortSignal.timeout(10_000) }).catch((error) => ({ error }));
  isLoadingEarlier = false;
  const box = $('chat-log');
  const below = box.scrollHeight - box.scrollTop, isAtButton = box.scrollTop < $('earlier').offsetHeight;
  for (const m of records.reverse()) {
    $('chat').prepend(newLine(...contentOf(m)));
    arrived($('chat').firstChild, m.position, m.headers[MID]);
    removeUnsent(m.headers[MID]);
  }
  if (error) offerEarlier(error.code === 'aborted' ? 'No node has answered. Try again.' : error.message);
  else offerEarlier(records.length ? '' : 'The node is still searching. Try again.');
  // A user who has read on keeps the same lines in view. One who has waited also sees the last new lines, or the note.
  if (!isAtButton) box.scrollTop = box.scrollHeight - below;
  else if (records.length) box.scrollTop = box.scrollHeight - below - box.clientHeight / 2;
}

export function followChat(client, subscription) {
  room = subscription;
  room.on('live', () => {
    $('chat').classList.add('loaded'); // Before that, a chat without lines is not known to be empty.
    keepEnd(offerEarlier);
  });
  room.on('gap', ({ reason }) => {
    // The messages around a gap would look like neighbours. A search for the last ones that stops has lost none.
    if (!reason.startsWith('last_')) addArrived('Gap', 'messages may be missing here.', 'gap');
  });
  client.on('live', () => isLoadingEarlier || offerEarlier(''));
  $('earlier').addEventListener('click', () => {
    if (client.state !== 'live') offerEarlier('Earlier messages need a connection.');
    else if (!isLoadingEarlier) showEarlier();
  });
}

/** @param {string | undefined} mid */
export function removeUnsent(mid) {
  unsent.get(mid)?.remove();
  unsent.delete(mid);
}

/** @type {(mid: string) => boolean} */
export const hasArrived = (mid) => [...$('chat').children].some((li) => li.saved[3] === mid);

export function showMessage(m) {
  removeUnsent(m.headers[MID]);
  addArrived(...contentOf(m), m.position, m.headers[MID]);
}

function addArrived(from, text, position, mid) {
  const li = chatLine(from, text);
  // Lines that are still being sent stay last, so that every tab shows the others in Kafka's order.
  const first = $('chat').querySelector('.waiting, .refused');
  if (first) first.before(li);
  arrived(li, position, mid);
}

function arrived(li, position, mid) {
  li.saved.push(position, mid);
  li.dataset.position = position;
}

// savedChat returns what restoreChat shows after a reload. It has all lines, because `earlier` continues above.
export const savedChat = () => [...$('chat').children].map((li) => li.saved).filter((line) => line[2]);

export function restoreChat(lines) {
  for (const line of lines) addArrived(...line);
}
