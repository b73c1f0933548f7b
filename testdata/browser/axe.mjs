// Checks a page with axe-core.
import axe from 'axe-core';

/**
 * accessible reports each serious or critical violation in the page as it is now, in both colour schemes.
 * @type {(it: import('./lib.mjs').It, page: import('playwright-core').Page, what: string) => Promise<void>}
 */
export async function accessible(it, page, what) {
  // The pages' content security policies would refuse a script element.
  if (!await page.evaluate(() => 'axe' in window)) await page.evaluate(axe.source);
  for (const [colorScheme, only] of [['dark', { runOnly: ['color-contrast', 'link-in-text-block'] }], ['light', {}]]) {
    await page.emulateMedia({ colorScheme });
    const { violations, passes } = await page.evaluate((options) => window.axe.run({ resultTypes: ['violations'], ...options }), only);
    it.check(passes.some((rule) => rule.id === 'color-contrast'), `${what}: axe-core has seen no text`);
    for (const v of violations.filter(({ impact }) => impact === 'serious' || impact === 'critical')) {
      it.problem(`${what}, ${colorScheme}: ${v.id}: ${v.nodes.slice(0, 3).map((n) => `${n.html.slice(0, 120)} ${n.failureSummary}`).join('\n')}`);
    }
  }
}
