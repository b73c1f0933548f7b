// What the scenarios of the console share.

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {import('./lib.mjs').It} It */

/** @type {(page: Page, name: string) => Promise<void>} */
export async function openView(page, name) {
  await page.getByRole('navigation').getByRole('link', { name }).press('Enter');
  await page.locator(`[data-view=${name.toLowerCase()}]`).waitFor();
}

/**
 * act lets the Go test change the cluster.
 * @type {(it: It, name: string) => Promise<void>}
 */
export async function act(it, name) {
  const answer = await fetch(`${it.args.actions}/${name}`, { method: 'POST' });
  if (!answer.ok) throw new Error(`${name}: ${await answer.text()}`);
}

/**
 * shows waits until all selectors have their texts at the same time. The texts of several elements are joined by |, and
 * each begins with its element's level in brackets, if that has one.
 * @type {(it: It, page: Page, wanted: Record<string, string | RegExp>) => Promise<void>}
 */
export function shows(it, page, wanted) {
  return it.settles(async (check) => {
    const texts = await page.evaluate((selectors) => selectors.map((selector) => [...document.querySelectorAll(selector)]
      .filter((e) => e.checkVisibility())
      .map((e) => (e.dataset.level ? `[${e.dataset.level}] ` : '') + e.innerText.trim().replace(/\s+/g, ' ')).join('|')), Object.keys(wanted));
    for (const [i, [selector, want]] of Object.entries(wanted).entries()) {
      check(want instanceof RegExp ? want.test(texts[i]) : want === texts[i], `${selector} shows "${texts[i]}", want ${want}`);
    }
  });
}

/**
 * refreshed waits until the page has shown a new answer from a path. It has when it asks for the one after.
 * @type {(page: Page, path: string) => Promise<void>}
 */
export async function refreshed(page, path) {
  for (let i = 0; i < 2; i++) await page.waitForRequest((request) => new URL(request.url()).pathname === path);
}

/**
 * explain asks about Anna until the verdict fits, because a busy node may not answer in time.
 * @type {(it: It, page: Page, subject: string, wanted: RegExp, isFine?: boolean) => Promise<void>}
 */
export async function explain(it, page, subject, wanted, isFine = false) {
  await openView(page, 'Sessions');
  await page.locator('#ask-subject').fill(subject);
  await page.locator('#ask-user').fill('anna');
  await it.settles(async (check) => {
    await page.getByRole('button', { name: 'Explain' }).click();
    const verdict = await page.locator('#verdict', { hasNotText: 'Looking in Kafka' }).textContent();
    check(wanted.test(verdict), `the verdict is "${verdict}", want ${wanted}`);
    check(await page.locator('#verdict.fine').count() === Number(isFine), `"${verdict}" has the wrong colour`);
  });
}
