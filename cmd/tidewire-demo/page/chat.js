// The chat's lines. A user's own message is shown at once, pale, until its record arrives from Kafka.
import { $, element, put } from './dom.js';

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
    if (lines.childElementCount >= CHAT_PAGE) offerEarlier();
    while (lines.childElementCount > MAX_LINES) {
      lines.firstChild.remove();
      endEarlier(FULL); // Earlier messages would leave a hole where this line was.
    }
  });
  return li;
}

// contentOf returns the author and the text of a record, whatever its value is.
function contentOf(m) {
  const d = m.value;
  const isMessage = m.kind === 'json' && d !== null && typeof d === 'object' && 'text' in d;
  return isMessage ? [String(d.from ?? '?'), String(d.text)] : ['?', { text: d, bytes: '(bytes)', null: '(tombstone)' }[m.kind] ?? m.json];
}

const FULL = `This page shows at most ${MAX_LINES.toLocaleString('en')} messages.`;
let hasEarlier = true, isLoadingEarlier = false;

export function offerEarlier() {
  $('earlier').hidden = !hasEarlier;
}

function noteEarlier(text) {
  put('earlier-note', text);
  $('earlier-note').hidden = !text;
}

function endEarlier(why) {
  if (document.activeElement === $('earlier')) $('chat-log').focus({ preventScroll: true });
  hasEarlier = false;
  offerEarlier();
  noteEarlier(why);
}

// newEarlier returns the next page with lines that are not shown. After a reload, the first pages have the restored
// ones.
async function newEarlier(room) {
  for (;;) {
    const page = await room.earlier({ limit: CHAT_PAGE, signal: AbortSignal.timeout(10_000) });
    const shown = new Set([...$('chat').children].map((li) => String(li.saved[2])));
    const records = page.records.filter((m) => !shown.has(String(m.position)));
    if (records.length || !page.records.length || !page.hasMore) return { ...page, records };
  }
}

export async function showEarlier(room) {
  if (isLoadingEarlier) return;
  isLoadingEarlier = true;
  const page = await newEarlier(room).catch((error) => ({ records: [], hasMore: true, error }));
  isLoadingEarlier = false;
  if (!hasEarlier) return;
  const box = $('chat-log');
  const below = box.scrollHeight - box.scrollTop;
  for (const m of page.records.reverse()) {
    $('chat').prepend(newLine(...contentOf(m)));
    arrived($('chat').firstChild, m.position, m.headers[MID]);
    removeUnsent(m.headers[MID]);
  }
  if (page.error) noteEarlier(page.error.code === 'aborted' ? 'No node has answered. Try again.' : page.error.message);
  else if (!page.hasMore) endEarlier(page.limited ? `Earlier messages are out of reach (${page.limited}).` : 'This is the start of the chat.');
  else if ($('chat').childElementCount + CHAT_PAGE > MAX_LINES) endEarlier(FULL);
  else noteEarlier(page.records.length ? '' : 'The node is still searching. Try again.');
  // The lines that the user was reading stay in view, below the last of the new ones.
  box.scrollTop = box.scrollHeight - below - (page.records.length ? box.clientHeight / 2 : box.scrollHeight);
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
  const li = chatLine(...contentOf(m));
  // Lines that are still being sent stay last, so that every tab shows the others in Kafka's order.
  const first = $('chat').querySelector('.waiting, .refused');
  if (first) first.before(li);
  arrived(li, m.position, m.headers[MID]);
}

function arrived(li, position, mid) {
  li.saved.push(position, mid);
  li.dataset.position = position;
}

// savedChat returns what restoreChat shows after a reload.
export const savedChat = () => [...$('chat').children].map((li) => li.saved).filter((line) => line[2]).slice(-50);

export function restoreChat(lines) {
  for (const [from, text, position, mid] of lines) arrived(chatLine(from, text), position, mid);
}
