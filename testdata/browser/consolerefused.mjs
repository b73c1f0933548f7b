// The overview says that most clients are refused, why, and what to do: for a wrong secret, a foreign origin and a dead webhook.
import { act, shows } from './consolelib.mjs';

export async function run(it) {
  const page = await it.page(await it.browser());
  await page.goto(it.args.admin);
  await shows(it, page, { '#status': /^\[ok\] Data flows/, '#problems h3': '' });

  await act(it, 'refuse');
  await shows(it, page, {
    '#status': /^\[down\] Clients are refused/,
    '#flow-apps': /^\[down\]/,
    '#flow-ingest': /^\[ok\]/,
    '#problems h3': /^Most clients are refused on n1: the signature .*\|.* on n2: the origin .*\|.* on n3: the webhook /,
    '#problems .cause': /n1 refuses .*\|.*n2 refuses .*\(origin "https:\/\/<img src=x>\.example"\).*\|.*n3 refuses /,
    '#problems .remedy': /TIDEWIRE_AUTH_JWT_SECRET.*\|.*TIDEWIRE_ALLOWED_ORIGINS.*\|.*TIDEWIRE_AUTH_WEBHOOK/,
  });
  it.check(await page.locator('#problems img').count() === 0, 'the origin of a client became an element');
  await it.shots(page, 'console-refused');

  await act(it, 'correct');
  await shows(it, page, { '#status': /^\[ok\] Data flows/, '#problems h3': '' });
}
