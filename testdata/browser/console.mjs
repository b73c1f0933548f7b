// The console shows a cluster under load: a hundred subscribers, and one that does not read.
// it.args.stalled is the address of this one. The scenario also subscribes and publishes in the
// console, with the keyboard alone.
import { openView } from './consolelib.mjs';

export async function run(it) {
  const { subscribers, stalled } = it.args;
  const context = await it.browser();
  const page = await it.page(context);
  // A browser that opens / of the admin port gets the console.
  const answer = await page.goto(it.args.admin);
  it.check(new URL(page.url()).pathname === '/console/', `/ leads a browser to ${page.url()}`);
  it.check(answer.headers()['content-security-policy']?.includes("default-src 'none'"), 'the page has no policy');
  await it.until('three ready nodes', page, () => document.getElementById('health').textContent === '3 of 3 nodes ready');
  await it.until('rates that are drawn', page, () => [...document.querySelectorAll('#tiles .tile')].length === 4 &&
    [...document.querySelectorAll('#tiles .line')].every((l) => l.getAttribute('d').split('L').length > 5));
  const tile = (name) => page.locator('#tiles .tile').filter({ has: page.getByText(name, { exact: true }) }).locator('strong');
  const value = async (name) => {
    const text = (await tile(name).textContent()).replace('/s', '').replace(',', '');
    return text.endsWith('k') ? 1000 * parseFloat(text) : parseFloat(text);
  };
  it.check(await page.locator('#wire').evaluate((e) => e.textContent === 'not connected' && !e.classList.contains('off')), 'nobody has tried to connect, but it looks like a fault');
  await it.until('the subscribers to be counted', page, (n) => Number(document.querySelectorAll('#tiles strong')[3].textContent) >= n, subscribers);
  await it.settles(async (check) => {
    const [into, out] = [await value('records in'), await value('delivered')];
    // Each record of /prices/* goes to each subscriber of it. The rates depend on the machine.
    check(into > 1 && out > into * (subscribers / 4), `${into} records in and ${out} delivered a second to ${subscribers} subscribers`);
  });

  await openView(page, 'Cluster');
  await it.until('the node cards', page, () => document.querySelectorAll('#node-list .card').length === 3 && [...document.querySelectorAll('#node-list .card')].every((c) => c.textContent.includes('ready')));
  await it.settles(async (check) => {
    check(await page.locator('#groups tr').count() === 8, 'there are not eight groups');
    check(await page.locator('#parts tr').count() === 10, 'there are not ten partitions');
    for (const row of await page.locator('#parts tr').allInnerTexts()) {
      check(/^\S+\/\d\s+n\d\s+[\d.,k]+\s+([\d,]+|\?)\s+\d+\s+[\d,]+\s+[\d,]+$/.test(row), `a partition's row: ${JSON.stringify(row)}`);
    }
  });
  await openView(page, 'Overview');
  await it.settles(async (check) => {
    check(/^chat\s+2\s+[\d.,k]+\s+[\d,]+\s+–\s+–\s+–$/.test(await page.locator('#topic-rows tr', { hasText: 'chat' }).innerText()), 'chat does not have two partitions');
    check(await page.locator('#topic-rows a').first().innerText() === 'prices', 'the busiest topic is not the first');
  });
  const view = page.viewportSize();
  await page.setViewportSize({ width: 1366, height: 768 });
  const [flow, tiles, topics, events] = await page.evaluate(() => ['#flow', '#tiles', '#topics', 'section:has(#events)'].map((s) => document.querySelector(s).getBoundingClientRect().toJSON()));
  it.check(flow.bottom < 400 && topics.top === events.top && await page.locator('#coordinators').isHidden(), 'the console does not open with the flow of data');
  it.check([flow, tiles, events].every((box) => box.right > 1300), 'a row is not full');
  await openView(page, 'Cluster');
  it.check(await page.locator('.cards .card').last().evaluate((card) => card.getBoundingClientRect().right) > 1300, 'the nodes do not fill their row');
  await page.setViewportSize(view);
  await page.getByLabel('Filter topics').fill('chat');
  await it.until('only the partitions of chat', page, () => document.querySelectorAll('#parts tr').length === 2);
  await page.getByLabel('Filter topics').fill('');

  // The client that does not read is the furthest behind.
  await openView(page, 'Sessions');
  await it.until('the stalled client to be first', page, (address) => {
    const first = document.querySelector('#session-list summary');
    return first?.querySelector('.remote').textContent === address && !first.querySelector('.pill.off').hidden && /^[\d,]+ behind$/.test(first.querySelector('.lag').textContent);
  }, stalled);
  it.check(await page.locator('#session-list > li').count() === 25, 'the first page of sessions has not 25');
  await page.locator('#session-list summary').first().focus();
  await page.keyboard.press('Enter');
  await it.until('what it is subscribed to', page, () => /\/chat\/stalled\s*[\d,]+ behind/.test(document.querySelector('#session-list details[open]')?.textContent ?? ''));
  await page.getByRole('button', { name: 'Next', exact: true }).click();
  await it.until('the second page', page, () => document.getElementById('sessions-note').textContent.startsWith('26–50 of '));
  await page.getByRole('button', { name: 'Previous', exact: true }).click();
  await it.until('the first page again', page, () => document.getElementById('sessions-note').textContent.startsWith('1–25 of '));

  // Tab reaches everything in the order of the page, and the focus is visible.
  await page.evaluate(() => { document.activeElement.blur(); window.scrollTo(0, 0); });
  await page.getByRole('link', { name: 'Skip to the content' }).focus();
  it.check((await page.locator('.skip').boundingBox()).x >= 0, 'the skip link is not visible when it has the focus');
  for (const name of ['Overview', 'Topics', 'Sessions', 'Cluster']) {
    await page.keyboard.press('Tab');
    const focused = await page.evaluate(() => [document.activeElement.textContent, getComputedStyle(document.activeElement).outlineStyle]);
    it.check(focused[0] === name && focused[1] !== 'none', `Tab leads to ${focused}, not to ${name}`);
  }
  const fields = await page.evaluate(() => [...document.querySelectorAll('input, select, textarea, button')]
    .filter((e) => !e.labels?.length && !e.textContent.trim() && !e.getAttribute('aria-label')).map((e) => e.id));
  it.check(fields.length === 0, `without a name: ${fields}`);

  // Explain ignores the live view, so an app subscribes too.
  const app = (await fetch(new URL('/sse?subject=/chat/tried', it.args.page))).body.getReader();
  it.closers.push(() => app.cancel());
  await openView(page, 'Topics');
  await page.locator('#sub-subject').focus();
  await page.keyboard.type('/chat/tried');
  await page.keyboard.press('Enter');
  await it.until('the subscription', page, () => document.querySelectorAll('#subs li').length === 1 && document.getElementById('wire').textContent.startsWith('connected to n'));
  await page.locator('#pub-subject').focus();
  await page.keyboard.type('/chat/tried');
  await page.keyboard.press('Tab');
  await page.keyboard.press('Tab');
  await page.keyboard.type('{"text": "from the console", "id": 9007199254740993}');
  await page.keyboard.press('Tab');
  await page.keyboard.type('trace: 17');
  await page.keyboard.press('Tab');
  await page.keyboard.press('Enter');
  await it.until('the record', page, () => [...document.querySelectorAll('#log .msg')].filter((li) => li.textContent.includes('/chat/tried') && li.textContent.endsWith('trace: 17JSON{\n  "text": "from the console",\n  "id": 9007199254740993\n}')).length === 1);
  await it.until('the answer, beside its button', page, () => /^published: partition \d, offset \d+/.test(document.getElementById('pub-answer').textContent));
  await page.locator('#pub-value').fill('not JSON');
  await page.getByRole('button', { name: 'Publish' }).click();
  await it.until('why it was not sent', page, () => document.getElementById('pub-answer').textContent.includes('the value is not JSON'));
  await page.locator('#pub-subject').fill('/prices/x');
  await page.getByLabel('Type').selectOption('text');
  await page.getByRole('button', { name: 'Publish' }).click();
  await it.until('the refusal', page, () => document.getElementById('pub-answer').textContent.includes('bad_subject: clients cannot publish to a topic of this name'));
  await page.locator('#sub-subject').fill('/my-trades/anna/*');
  await page.keyboard.press('Tab');
  await it.until('the schema of what is tried', page, () => /^Schema of my-trades\s*Trade\s+trader: string\s/.test(document.querySelector('#schema:not([hidden])')?.textContent));
  // The search says where the record is. It is asked again, because a busy node may not answer in time.
  await openView(page, 'Sessions');
  await page.locator('#ask-subject').fill('/chat/tried');
  await it.until('who gets the record', page, () => {
    const said = document.getElementById('verdict').textContent;
    if (said.startsWith('Nothing holds the record back from session')) return true;
    if (!said.startsWith('Looking')) document.getElementById('ask').requestSubmit();
    return false;
  });
  it.check(/topic chat, partition \d, offset \d+.*from the console.*\/chat\/tried, at /.test(await page.locator('#facts').textContent()), 'the search does not show the record and the session');
  await it.shots(page, 'console');
  await openView(page, 'Topics');
  await page.locator('#sub-subject').fill('/chat/tried');
  await page.keyboard.press('Tab');
  await it.until('no schema of what has none', page, () => document.getElementById('schema').hidden);
  it.check(await page.locator('#format-hint').isHidden(), 'JSON gets a hint about formats');
  await page.locator('#pub-subject').fill('/chat/tried');
  await page.getByRole('button', { name: 'Publish' }).click();
  await it.until('the formats for what is not JSON', page, () => document.querySelector('#format-hint:not([hidden])')?.textContent.includes('TIDEWIRE_SCHEMA_FILES'));
  await page.getByRole('button', { name: 'Unsubscribe /chat/tried' }).click();
  await it.until('the end of the subscription', page, () => document.querySelectorAll('#subs li').length === 0);

  // Many records do not make the list grow without end, and the answer to a publish stays.
  await page.locator('#sub-history').fill('-1');
  await page.locator('#sub-subject').fill('/prices/*');
  await page.locator('#sub-subject').press('Enter');
  await it.until('more messages than fit', page, () => parseInt(document.getElementById('heard').textContent.replace(',', '')) > 300);
  it.check(await page.locator('#log > li').count() <= 200, 'the list grows without end');
  it.check((await page.locator('#pub-answer').textContent()).startsWith('published'), 'the answer to the publish is gone');
}
