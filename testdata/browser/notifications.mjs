// Ben uses examples/helpdesk in Firefox, and Anna comments on his tickets over HTTP.
import { deepStrictEqual } from 'node:assert';
import { createECDH, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { firefox, until } from './engines.mjs';
import { passWithLongWait } from './examplelib.mjs';
import { patiently } from './lib.mjs';
import { pushService } from './pushservice.mjs';
import { relay } from './relay.mjs';

const [SEEN, FROZEN, HIDDEN, CLOSED, RESTARTED] = [9001, 9002, 9003, 9004, 9005]; // tickets

export async function run(it) {
  const service = await pushService(it, it.args.pushPort);
  const ben = await Browser.start(it, service);
  for (const id of [SEEN, FROZEN, HIDDEN, CLOSED, RESTARTED]) {
    await command(it, 'ben', 'new/billing', { do: 'create', id, text: 'Help' });
    await command(it, 'ben', id, { do: 'assign' });
  }
  await ben.open(SEEN);

  for (const step of [changedKeys, onlyForOneself, noneForASeenComment, aFrozenAndAHiddenTab, aClosedTab, acrossARestart, aClickOpensTheTicket, aGoneDevice, aPassing404, aLogout, logoutsThatCannotUnsubscribe, aManifest, earlierVersions]) {
    const began = Date.now();
    await step(it, ben, service);
    console.log(`${step.name}: ${Date.now() - began} ms`);
  }
}

// Ben subscribes while the backend has other VAPID keys. After the change, the page asks him again and replaces his device.
async function changedKeys(it, ben) {
  await ben.evaluate(ben.tab, (oldKey) => {
    const { fetch } = globalThis;
    globalThis.fetch = async (url, options) => (url === '/push-key' ? new Response(oldKey) : fetch(url, options));
  }, createECDH('prime256v1').generateKeys('base64url'));
  await ben.press('Notify me');
  await ben.shows('Notifications are on');
  await ben.ask('browsingContext.reload', { context: ben.tab, wait: 'complete' });
  await ben.press('Notify me');
  await ben.shows('Notifications are on');
  await eventually('his devices', () => devices(it), 1);
}

async function onlyForOneself(it) {
  for (const [path, status] of [
    ['publish/devices/ben/hers', 403], [`publish/receipts/ben/${CLOSED}`, 403], ['publish/pushed/ben/hers', 403], ['publish/receipts/anna/1', 403],
    [`publish/receipts/anna/${CLOSED}`, 200],
  ]) {
    await eventually(`Anna's ${path}`, async () => (await call(it, 'anna', path, { comment: 1e6, user: 'ben' })).status, status);
  }
  deepStrictEqual((await call(it, 'anna', 'state?subject=/devices/ben/*')).status, 403);
}

// The next step shows that no notification follows. The notifier is stopped, so that a slow machine cannot make the receipt late.
async function noneForASeenComment(it, ben) {
  const pid = notifier(it);
  process.kill(pid, 'SIGSTOP');
  await comment(it, SEEN, 'He reads this.');
  await ben.shows('He reads this.');
  await ben.press('Create', 'Its reply comes after the receipt');
  await ben.shows('is created');
  process.kill(pid, 'SIGCONT');
}

// Each tab has its ticket open. The frozen one keeps its connection, over which nothing arrives any more.
async function aFrozenAndAHiddenTab(it, ben, service) {
  const hidden = await ben.open(HIDDEN, new URL(it.args.page).origin);
  ben.tab = undefined;
  await ben.open(FROZEN);
  await until('the first tab to be hidden', () => ben.evaluate(hidden, () => document.hidden));
  ben.isFrozen = true;
  await comment(it, FROZEN, 'Are you there? Grüße 🙂');
  await comment(it, HIDDEN, 'Behind another tab.');
  await ben.isNotified([`#${FROZEN} Help | anna: Are you there? Grüße 🙂`, `#${HIDDEN} Help | anna: Behind another tab.`]);
  deepStrictEqual(service.posts, 2);
  for (const context of [hidden, ben.tab]) await ben.ask('browsingContext.close', { context });
  ben.isFrozen = false;
}

async function aClosedTab(it, ben) {
  await comment(it, CLOSED, 'He misses this.');
  await ben.isNotified([`#${CLOSED} Help | anna: He misses this.`]);
  await until('the notifier to record its pushes', () => printed(it).match(/: pushed$/gm).length === 3);
}

// The comment is written while no notifier runs.
async function acrossARestart(it, ben, service) {
  const pid = notifier(it);
  process.kill(pid, 'SIGSTOP');
  await comment(it, RESTARTED, 'Nobody was there.');
  process.kill(pid, 'SIGKILL');
  await ben.isNotified([`#${RESTARTED} Help | anna: Nobody was there.`]);
  deepStrictEqual([notifier(it) !== pid, service.posts], [true, 4]);
}

async function aClickOpensTheTicket(it, ben) {
  await ben.click(`#${RESTARTED}`);
  await ben.shows(`#${RESTARTED} ·`);
  await ben.shows('Nobody was there.');
}

async function aGoneDevice(it, ben, service) {
  await ben.shows('Notifications are on');
  service.channels.clear();
  await comment(it, CLOSED, 'To a device that is gone.');
  await ben.press('Notify me');
  await ben.shows('Notifications are on');
  await eventually('his devices', () => devices(it), 1);
}

// A proxy answers 404 during a deploy. The worker deletes its copy, but Ben's subscription must last.
async function aPassing404(it, ben) {
  ben.network.down();
  const proxy = createServer((_, response) => response.writeHead(404, { 'content-type': 'text/html' }).end('No route'));
  await once(proxy.listen(it.args.relay, '127.0.0.1'), 'listening');
  try {
    await ben.ask('browsingContext.reload', { context: ben.tab, wait: 'complete' });
    await ben.shows('No route');
    const hasCopy = { expression: "caches.has('helpdesk')", target: { context: ben.tab }, awaitPromise: true };
    await eventually('the copy', async () => (await ben.ask('script.evaluate', hasCopy)).result.value, false);
  } finally {
    proxy.close();
    proxy.closeAllConnections();
  }
  await ben.network.up();
  await ben.ask('browsingContext.reload', { context: ben.tab, wait: 'complete' });
  await ben.shows('Notifications are on');
}

async function aLogout(it, ben, service) {
  await ben.press('Log out');
  await ben.shows('You have logged out.');
  await eventually('devices, subscriptions and notifications', async () => [await devices(it), service.channels.size, await ben.alerts()], [0, 0, []]);
}

// Firefox rejects unsubscribe() without a network, and takes long if its push service is silent. The tombstone is lost
// too, so the notifier goes on pushing.
async function logoutsThatCannotUnsubscribe(it, ben, service) {
  for (const hangs of [false, true]) {
    await ben.ask('browsingContext.reload', { context: ben.tab, wait: 'complete' });
    const tabs = [ben.tab];
    if (hangs) {
      ben.tab = undefined;
      tabs.push(await ben.open(SEEN));
    }
    await ben.press('Notify me');
    await ben.shows('Notifications are on');
    await ben.press('Create', 'Its notice must go too');
    await ben.shows('is created');
    await ben.evaluate(ben.tab, (hangs) => {
      globalThis.PushSubscription.prototype.unsubscribe = () => new Promise((_, reject) => hangs || reject(new Error('unreachable')));
      globalThis.WebSocket.prototype.send = () => {};
    }, hangs);
    await ben.press('Log out');
    for (const tab of tabs) {
      await eventually('the page', () => ben.evaluate(tab, () => [...document.querySelectorAll('header ~ *')].map((part) => part.textContent)), ['You have logged out.']);
    }
    if (!hangs) continue; // The next login must replace the subscription that is left.
    await comment(it, CLOSED, 'Not for the next user.');
    await eventually('subscriptions and notifications', async () => [service.channels.size, await ben.alerts()], [0, []]);
  }
}

// An iPhone needs this for notifications.
async function aManifest(it, ben) {
  const url = await ben.evaluate(ben.tab, () => document.querySelector('link[rel=manifest]').href);
  deepStrictEqual((await (await fetch(url)).json()).display, 'standalone');
}

// docs/teams.md says that a ticket's new team can read what the ticket was before.
async function earlierVersions(it) {
  const id = 9010;
  await command(it, 'anna', 'new/technical', { do: 'create', id, text: 'Ours' });
  await command(it, 'anna', id, { do: 'assign' });
  deepStrictEqual((await call(it, 'ben', `history/tickets/${id}`)).status, 403);
  await command(it, 'admin', id, { do: 'move', team: 'billing' });
  await until('Ben to read it', async () => (await (await call(it, 'ben', `history/tickets/${id}`)).text()).includes('"team":"technical"'));
}

class Browser {
  isFrozen = false;
  expected = []; // all notifications so far

  static async start(it, service) {
    const browser = new Browser();
    browser.ask = (await firefox(it, service.url)).ask;
    const pass = (piece, client) => !browser.isFrozen && passWithLongWait(piece, client);
    browser.network = await relay(it, it.args.relay, new URL(it.args.page).host, pass);
    browser.url = browser.network.url;
    browser.window = (await browser.ask('browsingContext.getTree', { 'moz:scope': 'chrome' })).contexts[0].context;
    // Firefox draws the notifications itself, for 20 seconds each. WebDriver has turned the push connection off.
    await browser.evaluate(browser.window, () => {
      const { prefs } = globalThis.Services;
      prefs.setBoolPref('alerts.useSystemBackend', false);
      prefs.setIntPref('ui.prefersReducedMotion', 1); // so that closing waits for no animation
      prefs.setIntPref('permissions.default.desktop-notification', 1);
      prefs.setBoolPref('dom.push.connection.enabled', true);
    });
    return browser;
  }

  async evaluate(context, f, ...args) {
    const expression = `JSON.stringify((${f})(...${JSON.stringify(args)}) ?? null)`;
    return JSON.parse((await this.ask('script.evaluate', { expression, target: { context }, awaitPromise: false, userActivation: true })).result.value);
  }

  async open(ticket, origin = this.url) {
    this.tab ??= (await this.ask('browsingContext.create', { type: 'tab' })).context;
    await this.ask('browsingContext.navigate', { context: this.tab, url: `${origin}/?as=ben#${ticket}`, wait: 'complete' });
    await this.shows(`#${ticket} ·`);
    return this.tab;
  }

  shows(text) { return until(text, () => this.evaluate(this.tab, (text) => document.body.innerText.includes(text), text)); }

  press(name, input) {
    return until(`the button ${name}`, () => this.evaluate(this.tab, (name, input) => {
      const button = [...document.querySelectorAll('button')].find((button) => button.textContent === name);
      if (input) {
        button.form.querySelector('input').value = input;
        // The confirmation would go after six seconds, and a slow machine could miss it.
        const { setTimeout } = globalThis;
        globalThis.setTimeout = (f, ms, ...args) => (ms === 6000 ? 0 : setTimeout(f, ms, ...args));
      }
      button.click();
      return true;
    }, name, input));
  }

  // alerts returns the texts of the windows in which Firefox shows notifications.
  alerts() {
    return this.evaluate(this.window, () => [...globalThis.Services.wm.getEnumerator('alert:alert')].map(({ document }) => (
      `${document.getElementById('alertTitleLabel')?.value} | ${document.getElementById('alertTextLabel')?.textContent}`
    )));
  }

  // isNotified waits for these notifications. Firefox closes each after some seconds, so earlier ones may be there or not.
  async isNotified(texts) {
    await eventually('new notifications', async () => (await this.alerts()).filter((text) => !this.expected.includes(text)).sort(), texts);
    this.expected.push(...texts);
  }

  async click(title) {
    await this.evaluate(this.window, (title) => {
      const windows = [...globalThis.Services.wm.getEnumerator('alert:alert')];
      windows.map(({ document }) => document.getElementById('alertTitleLabel')).find(({ value }) => value.startsWith(title)).click();
    }, title);
    const tab = await until('a new tab', async () => (await this.ask('browsingContext.getTree', {})).contexts.find(({ url }) => url.startsWith(this.url)));
    this.tab = tab.context;
  }
}

async function call(it, user, path, value) {
  const token = await (await fetch(`${it.args.page}token?user=${user}`)).text();
  const headers = { Authorization: `Bearer ${token}`, ...(value && { 'Content-Type': 'application/json', 'Idempotency-Key': randomUUID() }) };
  return fetch(`${it.args.page}live/${path}`, { headers, ...(value && { method: 'POST', body: JSON.stringify(value) }) });
}

// The rules allow a command only once the node has read its ticket.
const command = (it, user, about, value) => until(`${user} to ${value.do}`, async () => (await call(it, user, `publish/commands/${about}`, value)).ok);

async function comment(it, ticket, text) {
  await command(it, 'anna', ticket, { do: 'comment', text });
  await until('the comment', async () => (await (await call(it, 'anna', `state?subject=/thread/${ticket}/*`)).text()).includes(text));
}

const devices = async (it) => (await (await call(it, 'ben', 'state?subject=/devices/ben/*')).text()).split('"endpoint"').length - 1;
const printed = (it) => readFileSync(it.args.log, 'utf8');
const notifier = (it) => Number([...printed(it).matchAll(/^notifier: running as process (\d+)$/gm)].at(-1)[1]);
const eventually = (what, get, want) => patiently(async () => {
  const got = await get();
  deepStrictEqual(got, want, `${what}: got ${JSON.stringify(got)}, want ${JSON.stringify(want)}`);
});
