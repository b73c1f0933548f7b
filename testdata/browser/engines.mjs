// Starts Chromium, Firefox or WebKit with the same few functions. Playwright drives only its own builds of the last two,
// so Firefox is driven by WebDriver BiDi and WebKitGTK by WebDriver.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import WebSocket from 'ws';
import { PATIENCE } from './lib.mjs';

export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

// until returns the first result of f that is true. It counts attempts, so a machine that pauses does not end it.
export async function until(what, f) {
  let last;
  for (let left = PATIENCE / 100; left > 0; left--) {
    try {
      if ((last = await f())) return last;
    } catch (error) {
      last = error; // the program is starting, or the page is loading
    }
    await sleep(100);
  }
  throw new Error(`waited in vain: ${what} (${last})`);
}

// start runs a program with a home directory and a process group of its own, until the scenario or this process ends.
function start(it, home, program, args, env) {
  const child = spawn(program, args, { env: { PATH: process.env.PATH, HOME: home, TMPDIR: home, ...env }, detached: true, stdio: ['ignore', 'ignore', 'ignore', 'pipe'] });
  const closed = once(child, 'exit');
  const signal = (name) => {
    try {
      process.kill(-child.pid, name);
    } catch {
      // All have ended.
    }
  };
  const kill = () => signal('SIGKILL');
  process.on('exit', kill);
  it.closers.push(async () => {
    signal('SIGTERM');
    await Promise.race([closed, sleep(2000)]);
    kill();
    process.off('exit', kill);
  });
  return child;
}

function newHome(it) {
  const home = mkdtempSync(join(tmpdir(), 'tidewire-browser-'));
  it.closers.push(() => rmSync(home, { recursive: true, force: true, maxRetries: 10 }));
  return home;
}

const engines = {
  async chromium(it) {
    const page = await it.page(await it.browser());
    return { goto: (url) => page.goto(url), evaluate: (code) => page.evaluate(code), shot: (name) => it.shot(page, name) };
  },

  // With pushServer, Firefox uses that push service, and a scenario may run scripts in the browser's own windows.
  async firefox(it, pushServer) {
    const home = newHome(it);
    // Firefox sends all requests but those to loopback addresses to this proxy, which drops them.
    const proxy = createServer((socket) => socket.destroy());
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    it.closers.push(() => proxy.close());
    const { port } = proxy.address();
    const preferences = {
      'network.proxy.type': 1, 'network.proxy.http': '127.0.0.1', 'network.proxy.http_port': port, 'network.proxy.ssl': '127.0.0.1', 'network.proxy.ssl_port': port,
      'network.proxy.failover_direct': false, 'network.proxy.allow_bypass': false, 'network.trr.mode': 5, 'network.dns.disablePrefetch': true,
      'network.captive-portal-service.enabled': false, 'network.connectivity-service.enabled': false, 'dom.push.connection.enabled': false,
      'browser.newtabpage.enabled': false, 'dom.ipc.processPrelaunch.enabled': false,
      'network.websocket.delay-failed-reconnects': false, // it would wait for up to a minute
      ...(pushServer && { 'dom.push.serverURL': pushServer, 'dom.push.testing.allowInsecureServerURL': true }),
    };
    writeFileSync(join(home, 'user.js'), Object.entries(preferences).map(([name, value]) => `user_pref("${name}", ${JSON.stringify(value)});\n`).join(''));
    start(it, home, it.args.program, ['--headless', '--no-remote', '--profile', home, '--remote-debugging-port', it.args.port, ...(pushServer ? ['--remote-allow-system-access'] : [])], { MOZ_CRASHREPORTER_DISABLE: '1' });
    const socket = await until('Firefox to start', async () => {
      const socket = new WebSocket(`ws://127.0.0.1:${it.args.port}/session`);
      await once(socket, 'open');
      return socket.on('error', () => {});
    });
    it.closers.push(() => socket.terminate());
    socket.on('message', (frame) => {
      const answer = JSON.parse(frame);
      socket.emit(`answer ${answer.id}`, answer);
    });
    let id = 0;
    const ask = async (method, params) => {
      socket.send(JSON.stringify({ id: ++id, method, params }));
      const [answer] = await once(socket, `answer ${id}`, { signal: AbortSignal.timeout(PATIENCE) });
      if (answer.type === 'error' || answer.result.exceptionDetails) throw new Error(answer.message ?? answer.result.exceptionDetails.text);
      return answer.result;
    };
    await ask('session.new', { capabilities: {} });
    const { context } = await ask('browsingContext.create', { type: 'tab' });
    return {
      ask,
      goto: (url) => ask('browsingContext.navigate', { context, url, wait: 'complete' }),
      evaluate: async (expression) => (await ask('script.evaluate', { expression, target: { context }, awaitPromise: true })).result.value,
    };
  },

  async webkit(it) {
    const home = newHome(it);
    const screen = start(it, home, 'Xvfb', ['-displayfd', '3', '-screen', '0', '1280x900x24', '-nolisten', 'tcp']);
    const [display] = await once(screen.stdio[3], 'data', { signal: AbortSignal.timeout(PATIENCE) });
    start(it, home, it.args.program, [`--port=${it.args.port}`, '--host=127.0.0.1'], {
      DISPLAY: `:${String(display).trim()}`, WEBKIT_DISABLE_COMPOSITING_MODE: '1', WEBKIT_DISABLE_DMABUF_RENDERER: '1', NO_AT_BRIDGE: '1', GTK_A11Y: 'none',
      GIO_USE_PROXY_RESOLVER: 'dummy', GIO_USE_NETWORK_MONITOR: 'base',
    });
    const ask = async (path, body) => {
      const response = await fetch(`http://127.0.0.1:${it.args.port}${path}`, { ...(body && { method: 'POST', body: JSON.stringify(body) }), signal: AbortSignal.timeout(PATIENCE) });
      const { value } = await response.json();
      if (!response.ok) throw new Error(`${value.error}: ${value.message}`);
      return value;
    };
    await until('WebKit to start', () => ask('/status'));
    const session = `/session/${(await ask('/session', { capabilities: { alwaysMatch: { timeouts: { script: PATIENCE } } } })).sessionId}`;
    const evaluate = (code) => ask(`${session}/execute/sync`, { script: `return ${code}`, args: [] });
    // On a slow machine this driver may answer before the page's module scripts have run. They run before the page is complete.
    // The previous page is complete too, so it gets a mark.
    const goto = async (url) => {
      await evaluate('window.isLeft = true');
      await ask(`${session}/url`, { url });
      await until(`${url} to load`, () => evaluate("!window.isLeft && document.readyState === 'complete'"));
    };
    return { goto, evaluate };
  },
};

export const { firefox } = engines;

// engine starts the browser it.args.engine. run calls a function in its page, with an argument and a result that are JSON.
// Only Chromium takes screenshots: WebKit's driver may never answer.
export async function engine(it) {
  process.once('SIGINT', () => process.exit(1)); // which ends the programs
  const { goto, evaluate, shot = () => {} } = await engines[it.args.engine](it);
  const run = async (f, arg) => JSON.parse(await evaluate(`Promise.resolve((${f})(${JSON.stringify(arg)})).then((result) => JSON.stringify(result ?? null))`));
  return { goto, run, shot };
}
