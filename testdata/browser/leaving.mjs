// A page with a store publishes just before it is left. All is sent at once, and the next visit writes nothing
// twice.

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const open = async (page) => {
    await page.goto(it.args.page);
    await page.waitForFunction(() => globalThis.tidewire?.state === 'live');
  };
  // Each browser has a store of its own, so the reader cannot send what the page has left.
  const reader = await it.page(await it.browser());
  const page = await it.page(await it.browser());
  // The demo's page would ask before it is left with a publish that is not stored yet.
  await page.addInitScript(() => addEventListener('beforeunload', (event) => event.stopImmediatePropagation()));
  await open(reader);
  await reader.evaluate(() => new Promise((resolve) => {
    globalThis.drafts = [];
    const drafts = globalThis.tidewire.subscribe('/chat/draft/*');
    drafts.on('message', ({ value }) => globalThis.drafts.push(value));
    drafts.on('live', resolve);
  }));
  const written = async (count) => {
    await reader.waitForFunction((n) => globalThis.drafts.length >= n, count);
    return reader.evaluate(() => globalThis.drafts.toSorted().join());
  };

  await open(page);
  await page.evaluate(async () => {
    const save = (when, n) => void globalThis.tidewire.publish(`/chat/draft/${when}`, `${when} ${n}`).catch(() => {});
    await globalThis.tidewire.dismiss('no such publish'); // This call waits until the store has been read.
    addEventListener('pagehide', () => [1, 2].forEach((n) => save('pagehide', n)));
    setTimeout(() => {
      save('click', 1);
      location.href = 'about:blank';
    });
  });
  await page.waitForURL('about:blank');
  await written(3);
  await open(page);
  await page.evaluate(async () => {
    await globalThis.tidewire.publish('/chat/draft/pagehide', 'next visit'); // It follows all that the store has of this subject.
  });
  const all = await written(4);
  it.check(all === 'click 1,next visit,pagehide 1,pagehide 2', `after the next visit, Kafka has ${all}`);
}
