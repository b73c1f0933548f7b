// Anna, Ben and an admin use examples/helpdesk. Each agent has a network that can be taken away.
import { isDeepStrictEqual } from 'node:util';
import { DATE, underFaults } from './examplelib.mjs';
import { patiently } from './lib.mjs';
import { relay } from './relay.mjs';

const WINDOW = { width: 1100, height: 620 };
const SMALL_PHONE = { width: 375, height: 553 };

export async function run(it) {
  const context = await it.browser();
  const admin = await it.page(context, `${it.args.page}?as=admin`);
  await admin.setViewportSize(WINDOW);
  const anna = await Agent.logIn(it, context, 'anna', it.args.relays[0]);
  const ben = await Agent.logIn(it, context, 'ben', it.args.relays[1]);

  const [first, second] = await order(it, anna);
  await otherTeam(anna);
  await viewers(anna, ben, first, second);
  await bothAssign(it, anna, ben, first);
  await offlineOverAReload(it, anna, ben, second);
  await firstOpenedOffline(it, ben);
  await createdOffline(it, anna, ben, second);
  await removedAndAdded(it, anna, ben, admin, first, second);
  await moved(it, anna, ben, admin, second);
  await movedBack(ben, admin, second);
  await doubleClick(admin);
  await fourOffline(it, anna, ben);
  await onASmallPhone(it, anna, first);
  await reloadedBeforeItIsStored(anna, ben, first);
  await draftOfANewTicket(ben);
  await tooLong(it, ben);
  await refusedByTheNode(it, ben, admin, first);
  await notLoaded(ben);
  await sessionEnded(it, ben, first);
  await logOut(it, anna, first);
  await outOfDate(it, await it.page(context));
  await forbiddenThread(it, await it.page(context), first);
  await oddRows(it, await it.page(await it.browser()), first);
}

// The queue is in the order of the values, over its pages. Returns the most urgent tickets that nobody has.
async function order(it, anna) {
  await eventually('the first page', async () => (await anna.queue()).length, 30);
  const firstPage = await anna.queue();
  await anna.press('Show more');
  await eventually('both pages', async () => (await anna.queue()).length, 48);
  const all = await anna.queue();
  const time = ({ due }) => (due ? Date.parse(due) : Number.MAX_SAFE_INTEGER);
  expect(all, all.toSorted((a, b) => b.priority - a.priority || time(a) - time(b) || a.id - b.id), 'the order');
  expect(firstPage, all.slice(0, 30), 'the first page has the most urgent');
  expect([all[0].priority, all.at(-1).priority], [12, 1], 'the highest and the lowest priority');
  it.check(firstPage.some(({ due }) => !due), 'tickets without a date are missing');
  return all.filter(({ isFree }) => isFree).map(({ id }) => id);
}

// Another team's queue begins at its top, and stays chosen over a reload.
async function otherTeam(anna) {
  const scrolled = anna.page.locator('.scroll:has(.queue)');
  const shows = (team) => anna.page.getByRole('list', { name: `Queue of ${team}` }).locator('li').nth(29).waitFor();
  await anna.press('technical');
  await shows('technical');
  await anna.page.reload();
  await shows('technical');
  await anna.press('billing');
  await shows('billing');
  await scrolled.evaluate((box) => (box.scrollTop = 800));
  await anna.press('technical');
  await shows('technical');
  expect(await scrolled.evaluate((box) => box.scrollTop), 0, 'the scroll position');
  await anna.press('billing');
}

async function viewers(anna, ben, first, second) {
  await anna.open(first);
  await ben.open(first);
  await eventually('Anna sees Ben', () => anna.viewers(), ['ben']);
  await eventually('Ben sees Anna', () => ben.viewers(), ['anna']);
  await ben.open(second);
  await eventually('Ben has gone on', () => anna.viewers(), []);
  await ben.open(first);
}

// Both press while they are offline, so neither has seen the other win.
async function bothAssign(it, anna, ben, ticket) {
  for (const agent of [anna, ben]) {
    await agent.goOffline();
    await agent.press('Assign to me');
    await eventually('the request waits', () => agent.texts('.state'), ['queued']);
    await eventually('viewers without a network', () => agent.viewers(), []);
  }
  await Promise.all([anna.goOnline(), ben.goOnline()]);
  for (const agent of [anna, ben]) await eventually('one answer', async () => (await agent.notices()).length, 1);
  const [winner, loser] = (await anna.notices())[0].includes('yours') ? [anna, ben] : [ben, anna];
  expect(await winner.notices(), [`#${ticket} is yours.`], 'the first is told');
  expect(await loser.notices(), [`#${ticket}: ${winner === anna ? 'Anna' : 'Ben'} has already taken it.`], 'the second is told');
  for (const agent of [anna, ben]) {
    await eventually('the assignee', () => agent.texts('.assignee b'), [winner.name]);
    expect(await agent.page.evaluate(() => [...window.states]), ['saving', 'queued', 'sent'], 'the states of the request');
  }

  await eventually('the other is back', () => loser.viewers(), [winner.name]);
  await loser.comment('I wanted this one too. They also rang today.');
  await eventually('the comment', async () => (await winner.thread()).length, 2);
  await winner.comment('Thanks! The refund is on its way.');
  await eventually('the answer to it', async () => (await loser.thread()).length, 3);
  await eventually('nothing waits', () => loser.texts('.state'), []);
  await it.shot(loser.page, 'helpdesk');
  for (const agent of [anna, ben]) await agent.press('OK');
}

async function offlineOverAReload(it, anna, ben, ticket) {
  const text = 'Written in a tunnel.';
  await anna.open(ticket);
  await ben.open(ticket);
  await ben.page.evaluate(() => navigator.serviceWorker.ready);
  await eventually('the thread is stored', () => ben.hasStored(`/thread/${ticket}/`), true);
  await eventually('the queue is stored', () => ben.hasStored('/queue/billing/'), true);
  await eventually('the ticket is stored', () => ben.hasStored(`/tickets/${ticket}`), true);
  await ben.goOffline();
  await ben.press('Assign to me');
  await ben.comment(text);
  await eventually('the requests are stored', () => ben.hasStored(text), true);
  await ben.page.reload();
  await eventually('the requests after the reload', () => ben.texts('.state'), ['queued', 'queued']);
  await eventually('the queue without a network', async () => (await ben.queue()).length, 30);
  it.check(DATE.test((await ben.texts('.stale'))[0]), 'the age of the queue has no date');
  await it.shot(ben.page, 'helpdesk-offline');
  await restartedWorker(ben.page);
  await underFaults(ben.network, async () => {
    await ben.page.reload();
    await eventually('the stored app', async () => [(await ben.queue()).length, await ben.texts('.state')], [30, ['queued', 'queued']]);
  });

  await ben.goOnline();
  await eventually('nothing waits', () => ben.texts('.state'), []);
  expect(await ben.notices(), [`#${ticket} is yours.`], 'the answer');
  await eventually('the outbox is empty', () => ben.hasStored('/commands/'), false);

  await ben.press('OK');

  // What comes again would come before the answer to a later request.
  await ben.page.reload();
  await ben.comment('Out of it.');
  await eventually('each comment once', async () => (await anna.thread()).slice(1), [text, 'Out of it.']);
  await eventually('nothing waits', () => ben.texts('.state'), []);
  expect(await ben.notices(), [], 'answers after another reload');
}

// A browser stops an idle worker, which then no longer knows that the page has come from its copy.
async function restartedWorker(page) {
  const devTools = await page.context().newCDPSession(page);
  await devTools.send('ServiceWorker.enable');
  await devTools.send('ServiceWorker.stopAllWorkers');
  await devTools.detach();
  const status = await page.evaluate(() => fetch('/style.css').then((answer) => answer.status, String));
  expect(status, 200, 'a stored file after a restart of the worker');
}

// A ticket that the device has only in its queue opens with what the queue knows.
async function firstOpenedOffline(it, ben) {
  await ben.goOffline();
  const row = ben.page.locator('.queue a').nth(20);
  await row.click();
  await eventually('the title', () => ben.texts('.ticket h2'), [await row.locator('b').textContent()]);
  expect(await ben.texts('.ticket .stale'), ['The thread is not loaded yet.'], 'the thread');
  await it.shot(ben.page, 'helpdesk-first-opened');
  await ben.goOnline();
  await eventually('the thread', () => ben.texts('.ticket .stale'), []);
}

// The rule refuses a comment until its ticket exists.
async function createdOffline(it, anna, ben, openAfterwards) {
  const [title, text] = ['A ticket from a tunnel', 'Its first comment.'];
  await ben.goOffline();
  await ben.page.getByLabel('New ticket').fill(title);
  await ben.press('Create');
  await eventually('the draft', () => ben.texts('.ticket h2'), [title]);
  await ben.comment(text);
  await eventually('the requests are stored', () => ben.hasStored(text), true);
  await ben.page.reload();
  await eventually('the requests after the reload', () => ben.texts('.ticket .state'), ['queued', 'queued']);
  await ben.page.locator('.queue a').first().click();
  expect(await ben.texts('.unsent :is(b, .state)'), [title, 'queued'], 'the new ticket while another is open');
  expect((await ben.texts('.unsent small'))[0].split(' · ')[1], 'not confirmed yet', 'what the queue claims of it');
  await it.shot(ben.page, 'helpdesk-unsent');
  await ben.page.locator('.unsent a').click();
  await eventually('the draft again', () => ben.texts('.ticket h2'), [title]);

  await ben.goOnline();
  const { hash } = new URL(ben.page.url());
  await eventually('his comment', () => ben.thread(), [text]);
  await eventually('nothing waits', () => ben.texts('.state'), []);
  expect(await ben.notices(), [`${hash} is created.`], 'the answer');
  await ben.press('OK');
  await anna.page.evaluate((hash) => (location.hash = hash), hash);
  await eventually('Anna has both', async () => [await anna.texts('.ticket h2'), await anna.thread()], [[title], [text]]);
  for (const agent of [anna, ben]) await agent.open(openAfterwards);
}

async function removedAndAdded(it, anna, ben, admin, earlier, ticket) {
  const membership = admin.getByRole('region', { name: 'billing' }).getByRole('checkbox', { name: 'ben' });
  const stored = () => Promise.all(['/queue/billing/', `/thread/${ticket}/`, `/thread/${earlier}/`, `/tickets/${earlier}`].map((text) => ben.hasStored(text)));
  await eventually('rows on the device', stored, [true, true, true, true]);
  await membership.click();
  await eventually('what Ben is told', () => ben.texts('.empty'), ['You are in no team. The admin can add you to one.', `#${ticket} is not in your teams.`]);
  await eventually('his queue and thread', async () => [await ben.queue(), await ben.thread()], [[], []]);
  await eventually('rows on the device', stored, [false, false, false, false]);
  await eventually('he is no viewer any more', () => anna.viewers(), []);
  await it.shot(ben.page, 'helpdesk-removed');
  await it.shot(admin, 'helpdesk-admin');

  // His page still asks for the thread. By the time Anna has her second comment, the first would have reached him.
  const secret = 'Only for the team.';
  for (const text of [secret, 'Really.']) {
    await anna.comment(text);
    await eventually('the comment', async () => (await anna.thread()).at(-1), text);
  }
  expect(ben.received.includes(secret), false, 'the comment has reached him');

  await membership.click();
  await eventually('the queue is back', async () => (await ben.queue()).length, 30);
  await eventually('the thread is back', async () => (await ben.thread()).at(-2), secret);
  await eventually('the comment has reached him now', () => ben.received.includes(secret), true);
  await eventually('he is a viewer again', () => anna.viewers(), ['ben']);
}

// Anna is in both teams, and Ben only in the first.
async function moved(it, anna, ben, admin, ticket) {
  const has = async (agent) => (await agent.queue()).some(({ id }) => id === ticket);
  await admin.getByRole('listitem').filter({ hasText: `#${ticket}` }).getByRole('button', { name: 'Move to technical' }).click();
  await eventually('Ben has lost it', () => ben.texts('.empty'), [`#${ticket} is not in your teams.`]);
  await eventually('it has left his queue', () => has(ben), false);
  await eventually('his queue has filled itself', async () => (await ben.queue()).length >= 30, true);
  await eventually('its thread on his device', () => ben.hasStored(`/thread/${ticket}/`), false);
  await anna.press('technical');
  await anna.page.getByRole('list', { name: 'Queue of technical' }).waitFor();
  await eventually('it is in the other queue', () => has(anna), true);
  await anna.comment('Now with us.');
  await eventually('her thread goes on', async () => (await anna.thread()).at(-1), 'Now with us.');
  await it.shots(anna.page, 'helpdesk-moved');
  await anna.press('billing');
}

// Ben still has the ticket open. His client's own next attempt would outlast the test, because of the random backoff.
async function movedBack(ben, admin, ticket) {
  const random = await ben.page.evaluateHandle(() => Math.random);
  // A list's backoff falls as the random number rises, so only a negative number makes it long.
  await ben.page.evaluate(() => { Math.random = () => -1e4; });
  // He opens the ticket anew, so that both its lists are refused with that backoff.
  await ben.page.evaluate(() => { location.hash = ''; });
  await eventually('no open ticket', () => ben.texts('.empty'), ['Choose a ticket.']);
  const refusals = () => ben.received.split('"code":"forbidden"').length;
  const before = refusals();
  await ben.page.evaluate((ticket) => { location.hash = ticket; }, ticket);
  await eventually('further refusals', () => refusals() >= before + 2, true);
  const row = admin.getByRole('listitem').filter({ hasText: `#${ticket} ` });
  await row.getByRole('button', { name: 'Move to billing' }).click();
  await eventually('the thread is back', async () => (await ben.thread()).at(-1), 'Now with us.');
  await ben.page.evaluate((original) => { Math.random = original; }, random);
}

// The first click moves a ticket, and the next ticket's button is then under the pointer.
async function doubleClick(admin) {
  const billing = admin.getByRole('region', { name: 'billing' });
  const ids = async () => (await billing.locator('.queue small').allTextContents()).map((text) => text.split(' ')[0]);
  const move = (id) => billing.getByRole('listitem').filter({ hasText: `${id} ` }).getByRole('button');
  const [, moved, next, later] = await ids();
  const { x, y } = await move(moved).boundingBox();
  await admin.mouse.click(x + 5, y + 5);
  await eventually('the ticket has moved', async () => (await ids())[1], next);
  await admin.mouse.down({ clickCount: 2 });
  await admin.mouse.up({ clickCount: 2 });
  await move(later).click();
  await eventually('a later move', async () => (await ids()).includes(later), false);
  expect(await move(next).count(), 1, 'the ticket that the second click has hit');
}

// Anna takes four tickets offline, and Ben the first. The refusal stays in both her tabs until she dismisses it.
async function fourOffline(it, anna, ben) {
  await anna.dismissAll();
  await eventually('the queue of billing', async () => (await anna.page.getByRole('list', { name: 'Queue of billing' }).locator('li').count()) >= 30, true);
  const tickets = (await anna.queue()).filter(({ isFree }) => isFree).slice(-4).map(({ id }) => id);
  for (const ticket of tickets) {
    await anna.open(ticket);
    await eventually('the ticket is stored', () => anna.hasStored(`/tickets/${ticket}`), true);
  }
  const tab = await anna.openTab(it);
  await anna.goOffline();
  for (const ticket of tickets) {
    await anna.page.locator(`.queue a[href="#${ticket}"]`).click();
    await anna.page.locator('.ticket', { hasText: `#${ticket} ·` }).getByRole('button', { name: 'Assign to me' }).click();
    await eventually('the request waits', () => anna.texts('.state'), ['queued']);
  }
  await ben.open(tickets[0]);
  await ben.press('Assign to me');
  await eventually('Ben has it', () => ben.texts('.assignee b'), ['ben']);
  await anna.goOnline();
  const refusal = `#${tickets[0]}: Ben has already taken it.`;
  const all = [refusal, ...tickets.slice(1).map((ticket) => `#${ticket} is yours.`)].sort();
  for (const agent of [anna, tab]) await eventually('all four answers', async () => (await agent.notices()).sort(), all);
  await it.shot(anna.page, 'helpdesk-answers');
  await tab.page.close();
  await anna.page.reload();
  await eventually('the answers after a reload', async () => (await anna.notices()).sort(), all);
}

// Anna still has her four notices.
async function onASmallPhone(it, anna, ticket) {
  await anna.open(ticket);
  await anna.page.setViewportSize(SMALL_PHONE);
  const box = (selector) => anna.page.locator(selector).boundingBox();
  const [thread, form, notices] = [await box('.thread'), await box('.ticket form'), await box('.notices')];
  await it.shot(anna.page, 'helpdesk-small-notices');
  it.check(thread.height >= 180, `the thread is ${thread.height} pixels high`);
  it.check(notices.y >= form.y + form.height && notices.y + notices.height <= SMALL_PHONE.height, 'the notices cover the ticket, or are off the screen');
  await it.noOverflow(anna.page, 'a ticket on a small phone');
  await eventually('only the refusal stays', async () => {
    await anna.page.evaluate(() => window.endConfirmations());
    return (await anna.notices()).map((text) => text.split(': ')[1]);
  }, ['Ben has already taken it.']);
  await anna.press('OK');
  await it.shot(anna.page, 'helpdesk-small');
  await anna.page.getByRole('link', { name: 'Queue' }).click();
  await anna.page.locator('.queue li').first().waitFor();
  await it.shot(anna.page, 'helpdesk-small-queue');
  await anna.page.setViewportSize(WINDOW);
}

// An open transaction keeps the client from storing the request, as a slow disk would.
async function reloadedBeforeItIsStored(anna, ben, ticket) {
  const text = 'Sent just before a reload.';
  for (const agent of [anna, ben]) await agent.open(ticket);
  await eventually('the ticket is stored', () => ben.hasStored(`/tickets/${ticket}`), true);
  await ben.goOffline();
  await ben.page.evaluate(() => new Promise((resolve) => {
    indexedDB.open('tidewire').onsuccess = ({ target }) => {
      const items = target.result.transaction('items', 'readwrite').objectStore('items');
      const hold = () => resolve(void (items.get('').onsuccess = hold));
      hold();
    };
  }));
  await ben.comment(text);
  await eventually('the state before it is stored', () => ben.texts('.state'), ['saving']);
  await ben.page.reload();
  await eventually('the text is back', () => ben.page.getByLabel('Comment').inputValue(), text);
  await ben.page.getByRole('button', { name: 'Send' }).dblclick();
  await eventually('one request', () => ben.texts('.state'), ['queued']);
  await ben.page.reload();
  await eventually('queued means stored', () => ben.texts('.state'), ['queued']);
  expect(await ben.page.getByLabel('Comment').inputValue(), '', 'the field');
  await ben.goOnline();
  await ben.comment('And after it.');
  await eventually('each comment once', async () => (await anna.thread()).slice(3), [text, 'And after it.']);
}

async function draftOfANewTicket(ben) {
  await ben.goOffline();
  await ben.page.getByLabel('New ticket').fill('Another ticket from a tunnel');
  await ben.press('Create');
  await eventually('the new ticket', () => ben.texts('.ticket h2'), ['Another ticket from a tunnel']);
  await ben.page.getByLabel('Comment').fill('Half a ');
  await ben.goOnline();
  await ben.page.getByRole('button', { name: 'Assign to me' }).waitFor();
  await ben.page.keyboard.type('sentence');
  expect(await ben.page.getByLabel('Comment').inputValue(), 'Half a sentence', 'the text, typed on without a click');
  await ben.press('Send');
  await eventually('the comment', () => ben.thread(), ['Half a sentence']);
}

async function tooLong(it, ben) {
  const field = ben.page.getByLabel('Comment');
  await field.focus();
  await ben.page.keyboard.insertText('x'.repeat(2300));
  await field.press('Enter');
  await eventually('the message', () => ben.texts('form p'), ['The text has 2300 characters, and the limit is 2000.']);
  expect((await field.inputValue()).length, 2300, 'the length of the text');
  await it.shot(ben.page, 'helpdesk-too-long');
  await field.fill('');
}

// The node refuses a comment because Ben has left the team. Back in it, he tries again under the same message id.
async function refusedByTheNode(it, ben, admin, ticket) {
  const membership = admin.getByRole('region', { name: 'billing' }).getByRole('checkbox', { name: 'ben' });
  const text = `Refused at first.${' And long.'.repeat(190)}`;
  const mids = new Set();
  ben.page.on('websocket', (socket) => socket.on('framesent', ({ payload }) => {
    for (const op of payload.split('\n')) if (op.includes(text)) mids.add(JSON.parse(op).mid);
  }));
  await ben.dismissAll();
  await ben.open(ticket);
  await ben.goOffline();
  await ben.comment(text);
  await membership.click();
  await eventually('Ben is removed', () => membership.isChecked(), false);
  await ben.goOnline();
  await eventually('the refusal', () => ben.texts('.notices :is(span, q)'), [`#${ticket}: Not sent, because the ticket is not in your teams.`, text]);
  for (const [name, size] of [['helpdesk-small-refused', SMALL_PHONE], ['helpdesk-refused', WINDOW]]) {
    await ben.page.setViewportSize(size);
    const [notices, button] = [await ben.page.locator('.notices').boundingBox(), await ben.page.getByRole('button', { name: 'Try again' }).boundingBox()];
    it.check(button.y + button.height <= notices.y + notices.height, `${name}: the buttons are out of view`);
    await it.shot(ben.page, name);
  }
  await membership.click();
  await ben.page.locator('.thread li').first().waitFor();
  await ben.press('Try again');
  await eventually('the comment', async () => [(await ben.thread()).at(-1), await ben.notices()], [text, []]);
  expect(mids.size, 1, 'the number of message ids');
}

// Without a network, a list that was never loaded does not look empty.
async function notLoaded(ben) {
  await ben.goOffline();
  await ben.page.goto(`${ben.network.url}/?as=chloe`);
  await eventually('what Chloe is told', () => ben.texts('.stale'), ['The list of your teams is not loaded yet.']);
  await ben.network.up();
  await ben.page.goto(`${ben.network.url}/?as=ben`);
}

async function sessionEnded(it, ben, ticket) {
  await ben.open(ticket);
  await ben.page.getByLabel('Comment').fill('Kept for the next login.');
  await ben.page.route('**/token?*', (route) => route.fulfill({ status: 401 }));
  await ben.page.reload();
  await eventually('the status', () => ben.texts('.status'), ['session ended']);
  expect(await ben.queue(), [], 'the queue');
  await it.shot(ben.page, 'helpdesk-ended');
  await ben.page.unrouteAll();
  await ben.page.reload();
  await eventually('the draft', () => ben.page.getByLabel('Comment').inputValue(), 'Kept for the next login.');
}

// A logout asks first if a text is only typed, or waits in another tab.
async function logOut(it, anna, ticket) {
  let [questions, isSure] = [0, false];
  anna.page.removeAllListeners('dialog').on('dialog', (dialog) => {
    questions++;
    return isSure ? dialog.accept() : dialog.dismiss();
  });
  const savedItems = () => anna.page.evaluate(() => Object.keys(localStorage).filter((key) => key.includes('/anna/')).map((key) => key.split('/')[2]));
  const tab = await anna.openTab(it);
  for (const agent of [anna, tab]) await agent.open(ticket);
  await anna.goOffline();
  await anna.page.getByLabel('New ticket').fill('Only typed');
  await anna.press('Log out');
  await eventually('the question about a draft', () => questions, 1);
  await anna.page.getByLabel('New ticket').fill('');

  await tab.comment('Written in the other tab.');
  await eventually('the request waits', () => tab.texts('.state'), ['queued']);
  await eventually('the first tab has heard of it', () => anna.texts('.state'), ['queued']);
  await anna.press('Log out');
  await eventually('the question about a request', () => questions, 2);
  expect(await anna.hasStored('Written in the other tab.'), true, 'the request after a declined logout');

  isSure = true;
  await anna.press('Log out');
  for (const agent of [anna, tab]) await eventually('the page', () => agent.texts('header ~ *'), ['You have logged out.']);
  expect([await anna.hasStored('Written in the other tab.'), await savedItems()], [false, []], 'what stays on the device');
}

// The header is not green above a stale queue. Without a connection, the button for more says what it waits for.
async function outOfDate(it, page) {
  const sockets = [];
  let isDown = false;
  await page.routeWebSocket(/./, (socket) => (isDown ? socket.close() : sockets.push(socket) && socket.connectToServer()));
  await page.goto(`${it.args.page}?as=chloe`);
  await page.locator('.queue li').nth(29).waitFor();
  await page.locator('.status.live').waitFor();
  for (const [op, status] of [['stale', 'out of date'], ['fresh', 'live']]) {
    await eventually('the header', () => {
      for (const socket of sockets) socket.send(JSON.stringify({ op, subject: '/queue/billing/*', behind_ms: 60_000 }));
      return page.locator('.status').textContent();
    }, status);
  }
  isDown = true;
  await Promise.all(sockets.map((socket) => socket.close()));
  await page.getByRole('button', { name: 'Show more' }).click();
  await page.getByRole('button', { name: 'Waiting for a connection…' }).waitFor();
}

// The page stops its quick retries if a thread stays forbidden although the queue lists its ticket.
async function forbiddenThread(it, page, ticket) {
  const thread = `/thread/${ticket}/`;
  let requests = 0;
  await page.routeWebSocket(/./, (socket) => {
    const node = socket.connectToServer();
    socket.onMessage((frame) => {
      if (frame.includes(thread)) requests++;
      node.send(frame.replaceAll(thread, '/thread/0/')); // No rule allows the thread of a ticket that does not exist.
    });
  });
  // The retries come ten times as often as for a user, so that the test need not wait long for their end.
  await page.addInitScript(() => {
    const { setInterval } = window;
    window.setInterval = (f, ms, ...args) => setInterval(f, ms === 1000 ? 100 : ms, ...args);
  });
  await page.goto(`${it.args.page}?as=chloe#${ticket}`);
  await page.locator(`.queue a[href="#${ticket}"]`).waitFor();
  await eventually('a retry of the forbidden thread', () => requests > 1, true);
  await eventually('requests for the forbidden thread in two seconds', async () => {
    const before = requests;
    await page.waitForTimeout(2000);
    return requests - before;
  }, 0);
  await page.close();
}

// Each field that the page shows is an object that has no text, and each value of presence is null.
async function oddRows(it, page, ticket) {
  const odd = { toString: 1, valueOf: 1 };
  const fields = ['title', 'customer', 'priority', 'due', 'assignee', 'author', 'text', 'created'];
  await page.routeWebSocket(/./, (socket) => socket.connectToServer().onMessage((frame) => {
    const m = JSON.parse(frame);
    if (m.data && m.subject.startsWith('/presence/')) m.data = null;
    else if (m.data) for (const name of fields) m.data[name] = odd;
    socket.send(JSON.stringify(m));
  }));
  await page.goto(`${it.args.page}?as=chloe#${ticket}`);
  for (const selector of ['.queue b', '.ticket h2', '.thread p']) {
    await eventually(selector, () => page.locator(selector).first().textContent(), JSON.stringify(odd));
  }
  await page.locator('.tabs .people').first().waitFor();
}

class Agent {
  received = ''; // all frames from the node

  static async logIn(it, context, name, port) {
    const agent = new Agent();
    agent.name = name;
    agent.network = await relay(it, port, new URL(it.args.page).host);
    return agent.load(it, context);
  }

  // openTab returns the same agent in a second tab, on the same network.
  async openTab(it) {
    const tab = await Object.assign(new Agent(), { name: this.name, network: this.network }).load(it, this.page.context());
    await eventually('the second tab', () => tab.texts('.status'), ['live']);
    return tab;
  }

  async load(it, context) {
    this.page = await it.page(context);
    this.page.on('websocket', (socket) => socket.on('framereceived', ({ payload }) => (this.received += payload)));
    await this.page.setViewportSize(WINDOW);
    // A request is `sent` for too short a time to wait for it.
    await this.page.addInitScript(() => {
      window.states = new Set();
      const note = () => document.querySelectorAll('.state').forEach((state) => window.states.add(state.textContent));
      new MutationObserver(note).observe(document, { subtree: true, childList: true, characterData: true });
    });
    // A confirmation goes after six seconds. Its timer waits for the scenario, so that a slow machine misses none.
    await this.page.addInitScript(() => {
      const { setTimeout } = window;
      const held = [];
      window.setTimeout = (f, ms, ...args) => (ms === 6000 ? -held.push(f) : setTimeout(f, ms, ...args));
      window.endConfirmations = () => held.splice(0).forEach((f) => f());
    });
    await this.page.goto(`${this.network.url}/?as=${this.name}`);
    return this;
  }

  texts(selector) { return this.page.locator(selector).allTextContents(); }
  notices() { return this.texts('.notices span'); }
  thread() { return this.texts('.thread li:has(time) p'); } // without the comments that wait
  viewers() { return this.page.locator('.ticket .people .avatar').evaluateAll((all) => all.map((avatar) => avatar.title)); }
  press(name) { return this.page.getByRole('button', { name }).click(); }

  queue() {
    return this.page.locator('.queue li').evaluateAll((rows) => rows.map((row) => ({
      id: Number(row.querySelector('a').hash.slice(1)),
      priority: Number(row.querySelector('.priority').textContent),
      due: row.querySelector('time')?.dateTime,
      isFree: !!row.querySelector('.nobody'),
    })));
  }

  async open(ticket) {
    await this.page.locator(`.queue a[href="#${ticket}"]`).click();
    await this.page.locator('.ticket', { hasText: `#${ticket} ·` }).locator('.thread li').first().waitFor();
  }

  async dismissAll() {
    while ((await this.notices()).length) await this.page.getByRole('button', { name: 'OK' }).first().click();
  }

  async comment(text) {
    await this.page.getByLabel('Comment').fill(text);
    await this.press('Send');
  }

  async goOffline() {
    this.network.down();
    await eventually('offline', () => this.texts('.status'), ['offline']);
  }

  async goOnline() {
    await this.network.up();
    await this.page.evaluate(() => dispatchEvent(new Event('online')));
  }

  // hasStored returns whether a key or a value of the client's store has this text.
  hasStored(text) {
    return this.page.evaluate(async (text) => {
      const result = (request) => new Promise((resolve, reject) => Object.assign(request, { onsuccess: () => resolve(request.result), onerror: reject }));
      const database = await result(indexedDB.open('tidewire'));
      const items = database.transaction('items').objectStore('items');
      const all = await Promise.all([result(items.getAllKeys()), result(items.getAll())]);
      database.close();
      return JSON.stringify(all).includes(text);
    }, text);
  }
}

function expect(got, want, what) {
  if (!isDeepStrictEqual(got, want)) throw new Error(`${what}: got ${JSON.stringify(got)}, want ${JSON.stringify(want)}`);
}

const eventually = (what, get, want) => patiently(async () => expect(await get(), want, what));
