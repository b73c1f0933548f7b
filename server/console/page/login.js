// The admin port may require a token. It is sent once and not stored: the answer is a cookie that scripts cannot read, valid
// for twelve hours.
import { $, control, put } from './dom.js';
import { request } from './request.js';

const TIMEOUT = 30000;
const dialog = /** @type {HTMLDialogElement} */ ($('login'));
let done = () => {};

/** @type {(text: string, look: 'dim' | 'bad') => void} */
function say(text, look) {
  put($('login-why'), text);
  $('login-why').className = look;
}

export function login(after) {
  done = after;
  if (dialog.open) return;
  say('', 'dim');
  dialog.showModal();
}

/** endLogin reloads the page, because only that is sure to remove all that it has shown, kept or still awaits. */
export function endLogin() {
  $('main').hidden = true;
  location.reload();
}

/** closeLogin removes the dialog when the node answers without it, as after a login in another tab. */
export function closeLogin() {
  dialog.close();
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
