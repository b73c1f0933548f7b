// The console lists what apps can subscribe to. One click shows records with a client's permissions and fields, and the
// copied code gets the same records with the real programs.
import { spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { openView, shows } from './consolelib.mjs';

const RUN_TIMEOUT = 90000;

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const context = await it.browser();
  await context.grantPermissions(['clipboard-read', 'clipboard-write']);
  const page = await it.page(context, it.args.admin);
  await shows(it, page, { '#problems h3': 'Topic refunds is missing' });
  await openView(page, 'Topics');
  const entry = (n) => `#catalogue > :nth-child(${n})`;
  await shows(it, page, {
    '#catalogue h4': 'chat|inbox|my-orders|orders|refunds',
    [`${entry(1)} .tags`]: 'format: by content takes publishes',
    [`${entry(1)} button:last-child`]: it.args.subject,
    [entry(2)]: /takes publishes Apps cannot subscribe to it\.$/,
    [`${entry(3)} .tags`]: 'mapping format: json state read-only',
    [`${entry(3)} button`]: '/my-orders/*|/my-orders/anna/*|/my-orders/anna/17|/my-orders/ben/18',
    [entry(4)]: /\/orders\/17 \/orders\/18 Apps see only these fields: value\.item$/,
    [entry(5)]: /^refunds missing .*create it/,
  });
  const choose = (subject) => page.locator('#catalogue').getByRole('button', { name: subject, exact: true }).press('Enter');

  await choose('/my-orders/anna/*');
  await shows(it, page, { '#sub-answer': /^Apps need a token.*"A user's token"/, '#token-field:focus-within': /^A user's token/, '#log .msg': '' });
  await choose('/chat/*');
  await shows(it, page, { '#sub-answer': /^Apps need a token/ });
  await page.locator('#token').fill(it.args.token);
  await filterBy(page, 'txet=red');
  await shows(it, page, { '#sub-answer': 'subscribed to /chat/*', '#sub-warnings li': /no text or number in txet/ });
  await filterBy(page, 'text=greetings');
  await shows(it, page, { '#sub-answer': 'subscribed to /chat/*', '#sub-warnings li': '', '#log .msg .value': '{ "text": "greetings" }' });
  await filterBy(page, 'text=other');
  await shows(it, page, { '#log .note': /live: /, '#subs bdi': '/chat/*', '#log .msg, #log .error': '' });
  await page.locator('#token').fill('wrong');
  await choose('/my-orders/anna/*');
  await shows(it, page, { '#sub-answer': /^unauthenticated/, '#log .msg': '' });
  await page.locator('#token').fill(it.args.token);
  await choose('/my-orders/ben/18');
  await shows(it, page, { '#sub-answer': /^forbidden/, '#log .msg': '' });
  await choose('/my-orders/anna/*');
  await shows(it, page, { '#log .msg .value': '{ "item": "teapot" }' });
  const html = await page.content();
  it.check(!html.includes('concealed') && !html.includes(it.args.token), 'the page has a hidden field, a key that apps cannot read, or the token');
  await it.shots(page, 'console-topics');
  await runSnippets(it, page, 'teapot');

  await choose(it.args.subject);
  await shows(it, page, { '#log .msg .value': '{ "text": "greetings" }' });
  await page.getByRole('button', { name: 'Unsubscribe' }).click();
  await filterBy(page, 'text!="it\'s & more"');
  await runSnippets(it, page, 'greetings');

  await choose('/chat/*');
  await page.locator('#sub-subject').fill('/chat/s*');
  await page.locator('#sub-subject').press('Enter');
  await shows(it, page, { '#sub-warnings li': /\*/, '#log .warning .subject': '/chat/s*' });

  await page.goto(it.args.partlyPublic);
  await openView(page, 'Topics');
  await choose('/chat/*');
  await shows(it, page, { '#log .error': /Apps need a token/, '#token-field:focus-within': /^A user's token/ });
}

/** @type {(page: import('playwright-core').Page, filter: string) => Promise<void>} */
async function filterBy(page, filter) {
  await page.locator('#sub-filter').fill(filter);
  await page.locator('#sub-filter').press('Enter');
}

/** @type {(it: import('./lib.mjs').It, page: import('playwright-core').Page, wanted: string) => Promise<void>} */
async function runSnippets(it, page, wanted) {
  const tools = fileURLToPath(new URL('node_modules/.bin', import.meta.url));
  const env = { PATH: `${it.args.bin}:${tools}:${process.env.PATH}`, TOKEN: it.args.token };
  for (const language of ['JavaScript', 'curl', 'wscat', 'tidectl']) {
    await page.getByRole('radio', { name: language }).check();
    await page.getByRole('button', { name: 'Copy' }).click();
    await page.getByRole('button', { name: 'Copied' }).waitFor();
    const code = await page.evaluate(() => navigator.clipboard.readText());
    const [program, ...args] = language === 'JavaScript' ? ['node', '--input-type=module', '-e'] : ['sh', '-c'];
    // Within the client's package, "tidewire" names that package.
    const output = await readUntil(spawn(program, [...args, code], { cwd: it.args.examples, env, detached: true }), wanted);
    it.check(output.includes(wanted), `${code}\nprints: ${output}`);
  }
}

/**
 * readUntil returns the standard output of a process group, which it ends as soon as that has a text.
 * @type {(child: import('node:child_process').ChildProcess, wanted: string) => Promise<string>}
 */
async function readUntil(child, wanted) {
  const stop = () => process.kill(-child.pid, 'SIGKILL');
  const timer = setTimeout(stop, RUN_TIMEOUT);
  child.stderr.pipe(process.stderr, { end: false });
  let output = '';
  for await (const chunk of child.stdout) {
    output += chunk;
    if (!output.includes(wanted)) continue;
    stop();
    break;
  }
  clearTimeout(timer);
  return output;
}
