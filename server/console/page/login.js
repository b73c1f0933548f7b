// The admin port may require a token. It is sent once and not stored: the answer is a cookie that scripts cannot read, valid
// for twelve hours.
import { $, control, put } from './dom.js';
import { request } from './request.js';

const TIMEOUT = 30000;
const dialog = /** @type {HTMLDialogElement} */ ($('login'));
let done = () => {};

/** @type {(() => void)[]} */
const erasers = [];

/**
 * onLogout registers a function that removes what the page has shown with the admin token.
 * @param {() => void} erase
 */
export function onLogout(erase) {
  erasers.push(erase);
}

/** @type {(text: string, look: 'dim' | 'bad') => void} */
function say(text, look) {
  put($('login-why'), text);
  $('login-why').className = look;
}

export function login(after) {
  done = after;
  for (const erase of erasers) erase();
  if (dialog.open) return;
  say('', 'dim');
  dialog.showModal();
}

$('login-form').addEventListener('submit', async (event) => {
  event.preventDefault();
  const token = control('login-token').value.trim();
  control('login-token').value = '';
  say('Logging in…', 'dim');
  try {
    await request('/console/login', TIMEOUT, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify({ token }) });
    dialog.close();
    done();
  } catch (err) {
    say(err.message, 'bad');
    $('login-token').focus();
  }
});
