// Serves and runs the page of tabs.mjs. device_test.go holds its report against Kafka's records.
import { createHmac } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { sleep, until } from './engines.mjs';
import { serve } from './serve.mjs';

const TAB = `<script type="module">
  import * as tidewire from '/tidewire.js';
  import { start } from '/tab.mjs';
  addEventListener('pageshow', () => setTimeout(() => start(tidewire, parent.device))); // that event would end the pause
</script>`;

// Both users may write the same keys, so only the client keeps them apart.
function token({ name, secret }, sub) {
  const now = Math.floor(Date.now() / 1000);
  const claims = { sub, iat: now, exp: now + 3600, tidewire: { sub: ['/notes/*'], pub: [`/notes/${name}/open/*`] } };
  const text = [{ alg: 'HS256' }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
  return `${text}.${createHmac('sha256', secret).update(text).digest('base64url')}`;
}

export async function device(it, { goto, run }) {
  const args = it.args.device;
  const files = new Map([
    ['/', '<body><script type="module" src="/tabs.mjs"></script>'],
    ['/tab', TAB],
    ['/tidewire.js', readFileSync(args.client)],
    ...['/tab.mjs', '/tabs.mjs'].map((path) => [path, readFileSync(new URL(`.${path}`, import.meta.url))]),
  ]);
  await goto(await serve(it, files));
  await until("the page's script", () => run(() => typeof window.play === 'function'));
  await run((args) => void window.play(args), { ...args, tokens: { anna: token(args, 'anna'), ben: token(args, 'ben') } });
  let report;
  while (!report) { // each wait of the page has a limit
    await sleep(200);
    report = await run(() => window.report);
  }
  it.check(!report.problems.length, `seed ${args.seed}: ${report.problems.join('\n')}\nafter ${report.steps.join(', ')}`);
  writeFileSync(args.report, JSON.stringify(report));
}
