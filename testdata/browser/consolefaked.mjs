// Faked answers give the console what a cluster on one machine does not: proxies, hanging requests, hostile peers,
// and mean ages that are lower at the apps than at the nodes.
import { shows } from './consolelib.mjs';

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const page = await it.page(await it.browser());
  const real = await (await fetch(new URL('/status?view=console', it.args.admin))).json();
  const own = new URL(it.args.admin).origin;
  let tick = 0, isDelivering = true;
  const node = (name, console, connections = 0) => ({
    ...real.nodes[0], node: name, console, connections, ready: true, uptime_seconds: tick, kafka: { idle_seconds: 0 },
    counters: {
      records: tick, record_age_ms: 11 * tick, record_age_samples: tick,
      delivered: isDelivering ? tick : 0, delivered_age_ms: 8 * tick, delivered_age_samples: tick,
    },
  });
  const working = (nodes, more) => (route) => route.fulfill({
    json: { ...real, now: ++tick * 1000, health: { level: 'ok', headline: 'Data flows', problems: [] }, nodes: nodes(), unreachable: {}, ...more },
  });
  const three = () => [node('n1', own, 2), node('n2', 'https://user:secret@n2.invalid:8081/path?token=x'), node('<b>n3</b>', 'javascript:alert(1)')];
  let answer = working(three);
  await page.route('**/status?*', (route) => answer(route));
  await page.goto(new URL('/console/', it.args.admin).href);
  const links = () => page.locator('#peers a[href]').evaluateAll((all) => all.map((a) => a.href).join());

  await shows(it, page, { '#self': 'n1', '#apps-figure': '2 connections', '#apps-scope': 'on 1 node', '#ingest-age': '', '#delivery-age': '8 ms old when sent' });
  isDelivering = false;
  await shows(it, page, { '#ingest-age': '11 ms old on arrival', '#delivery-age': 'waiting for records' });

  // A problem has one event for its start and one for its end, although the count in its title changes.
  for (const title of ['3 connections are blocked', '4 connections are blocked', '']) {
    const problems = title ? [{ key: 'blocked', level: 'notice', stage: 'apps', title, cause: 'slow' }] : [];
    answer = working(three, { health: { level: title ? 'notice' : 'ok', headline: 'Data flows', problems } });
    await shows(it, page, { '#problems h3': title });
  }
  const events = (await page.locator('#events li', { hasText: 'blocked' }).allTextContents()).join('|');
  it.check(/^[^|]*no longer reported: 4 [^|]*\|[^|]*3 connections are blocked: slow$/.test(events), `the events are ${events}`);

  answer = working(() => three().filter((n) => n.node !== 'n2'), {
    unreachable: { n2: 'n2 does not answer' },
    ingest: { ...real.ingest, topics: 3, partitions: 9 },
    topics: { all: 6, mappings: 2, shown: [] },
    partitions: { all: 10, found: 10, mapped: 2, unread: 1, shown: [] },
  });
  await shows(it, page, { '#topics-count': /^3 \+ 2 mappings \+ 1 not read,/ });
  const parts = await page.locator('#parts-count').textContent();
  it.check(parts.startsWith('9 + 2 of mappings + 1 not read, 2 not started,'), `the partitions are ${parts}`);

  answer = (route) => route.fulfill({ status: 502, contentType: 'text/html', body: '<html><h1>502 Bad Gateway</h1></html>' });
  await shows(it, page, {
    '#silent-why': /^n1 has not answered since .*: a proxy cannot reach the node \(HTTP 502\)\. The data below is stale\./,
    '#peer-list li': '<b>n3</b>|n2 (was unreachable)',
  });
  it.check(await links() === 'https://n2.invalid:8081/console/', `the links are ${await links()}`);

  // The nodes of a container listen at addresses that are not the page's.
  answer = working(() => [node('n1', 'http://n1:8081'), node('n2', 'http://n2:8081'), node('n3')]);
  await shows(it, page, { '#silent': '', '#headline': 'Data flows' });
  answer = () => {};
  await shows(it, page, { '#silent-why': /: the request timed out after 8 s\./, '#peer-list li': 'n2 (listens at n2:8081)|n3' });
  it.check(await links() === '', `the links behind a port mapping are ${await links()}`);

  // A proxy's login ends with a refusal or a redirect, after which the page has no data.
  for (const ended of [{ status: 403 }, { status: 302, headers: { location: '/login' } }]) {
    answer = working(three);
    await page.reload();
    await shows(it, page, { '#self': 'n1' });
    const reloaded = page.waitForEvent('load');
    answer = (route) => route.fulfill(ended);
    await reloaded;
    await shows(it, page, { '#silent-why': /^The node does not answer/, '#flow-node-list li': '' });
  }
}
