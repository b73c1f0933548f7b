// The live view shows each record's own time, its key, headers and value, and changes nothing in them.
import { openView, shows } from './consolelib.mjs';

const INDENTED = `{
  "id": 9007199254740993,
  "total": 1.10,
  "note": "a, \\"b\\": {c} <b>bold</b>",
  "lines": [
    {
      "n": 1e400
    },
    []
  ],
  "data": {}
}`;

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const page = await it.page(await it.browser(), it.args.admin);
  await openView(page, 'Topics');
  await page.getByRole('button', { name: '/orders/*', exact: true }).click();
  const record = (n) => `#log > :nth-last-child(${n} of .msg)`;
  await shows(it, page, {
    [`${record(1)} .position`]: /^partition 0 · offset 2 · epoch \d+ · seqno \d+$/,
    [`${record(5)} .offset`]: '· offset 6',
    [`${record(1)} time`]: /2020/,
    [`${record(1)} dt`]: 'key|headers|JSON',
    [`${record(1)} .key`]: 'anna/100%',
    [`${record(1)} .headers li`]: 'trace: <i>17</i>|raw: base64 /w==',
    [`${record(2)} dl`]: 'key null text {not JSON',
    [`${record(3)} dl`]: 'key %FF base64 AAE=',
    [`${record(4)} .value`]: /^\[ \[ .*… \(3,080 characters\)$/,
    [`${record(5)} dl`]: 'key gone value null (tombstone)',
    '#snippet': /"wss:\/\/live\.example\.com\/ws"/,
  });
  const time = await page.locator(`${record(1)} time`).getAttribute('datetime');
  it.check(time === '2020-06-15T12:00:00.123Z', `the record's time is ${time}`);
  const value = await page.locator(`${record(1)} .value`).innerText();
  it.check(value === INDENTED, `the value is ${value}`);
  await page.locator('#log').evaluate((log) => log.scrollTo(0, log.scrollHeight));
  await it.shots(page, 'console-records');

  // A mapping with a state has two seqnos for each offset, and its rows are older than the node.
  await page.getByRole('button', { name: '/mine/*', exact: true }).click();
  await shows(it, page, { '#log .msg .subject': '/mine/anna/17', '#log .offset': '· offset 1' });
}
