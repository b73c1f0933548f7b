// The panel with the code for the last subscription.
import { $, control, element, put } from './dom.js';
import { LANGUAGES } from './snippets.js';

/** @type {import('./snippets.js').Subscription | undefined} */
let subscription;
let language = 'JavaScript', needsToken = false;

function draw() {
  if (!subscription) return;
  const typed = (control('code-address').value.trim() || control('code-address').defaultValue).replace(/^ws(?=s?:\/)/, 'http').replace(/\/(ws)?$/, '');
  const address = /^https?:/.test(typed) ? typed : `http://${typed}`;
  const { write, note } = LANGUAGES[language];
  put($('snippet'), write(subscription, { address, needsToken }));
  put($('code-note'), note + (needsToken ? " Set the variable TOKEN to a user's token." : ''));
  put($('copy'), 'Copy');
  $('code').hidden = false;
}

/** @param {import('./snippets.js').Subscription} sub */
export function showCode(sub) {
  subscription = sub;
  draw();
}

/**
 * setClientPort proposes an address. The user can change it, because a node can only guess the proxies in front of it.
 * @param {{client: string, public?: string, tls: boolean, tokens: boolean}} listing
 */
export function setClientPort({ client, public: publicURL, tls, tokens }) {
  const address = publicURL ?? `${tls ? 'https' : 'http'}://${client.replace(/^(\[::\]|0\.0\.0\.0)(?=:)/, location.hostname)}`;
  if (address === control('code-address').defaultValue && tokens === needsToken) return;
  control('code-address').defaultValue = address;
  needsToken = tokens;
  draw();
}

for (const name of Object.keys(LANGUAGES)) {
  const radio = Object.assign(element('input'), { type: 'radio', name: 'language', checked: name === language });
  radio.addEventListener('change', () => {
    language = name;
    draw();
  });
  $('languages').appendChild(element('label', name)).prepend(radio);
}

$('code-address').addEventListener('input', draw);
$('copy').addEventListener('click', async () => {
  try {
    await navigator.clipboard.writeText($('snippet').textContent);
    put($('copy'), 'Copied');
  } catch {
    // Browsers offer the clipboard API only with HTTPS and on the loopback interface.
    getSelection().selectAllChildren($('snippet'));
    put($('copy'), document.execCommand('copy') ? 'Copied' : 'Press Ctrl+C');
  }
});
