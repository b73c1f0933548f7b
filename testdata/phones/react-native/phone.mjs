// A Phone runs the example's release bundle for Android in the Hermes VM, through that program's REPL. All JavaScript is
// real: React Native with its renderer and WebSocket, Expo, AsyncStorage, NetInfo, and the client. This file and host.js
// play the native side.
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { get } from 'node:http';
import { createRequire } from 'node:module';
import { createInterface } from 'node:readline';
import { text as readText } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const { TOOLS, HERMES, BUNDLE, NODE_ADDRESS, TOKEN } = process.env;
const WebSocket = createRequire(`${TOOLS}/`)('ws');
const host = readFileSync(new URL('host.js', import.meta.url), 'utf8');
const bundle = readFileSync(BUNDLE, 'utf8').replace('TOKEN-OF-THE-TEST', TOKEN);

// The REPL does not read UTF-8.
const literal = (value) => JSON.stringify(value).replace(/[\x7f-\uffff]/g, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`);

export class Phone {
  /** These are the texts on the screen, joined by `|`. */
  screen = '';
  errors = [];
  /** These sockets are open or opening, as far as the app knows. */
  sockets = new Map();
  /** The app has begun this many connections. */
  dials = 0;
  #timers = new Map();
  #vm;
  #appState;
  #network;
  #hostHeader;
  #turns = 0; // Hermes has not answered this many turns yet.

  /**
   * `user` takes the place of the example's. `disk` outlives the app. `network` is NetInfo's type, such as `wifi` or `none`.
   * `hostHeader` is what a proxy makes of the address that the app dials.
   */
  constructor({ user, disk = new Map(), network = 'wifi', appState = 'active', hostHeader }) {
    this.#hostHeader = hostHeader;
    this.disk = disk;
    this.#network = network;
    this.#appState = appState;
    this.#vm = spawn(HERMES, ['-w', '-prompt='], { stdio: ['pipe', 'pipe', 'inherit'] });
    this.#vm.stdin.on('error', () => {}); // The app was killed.
    this.#vm.on('exit', (code, signal) => this.#vm.killed || this.errors.push(`Hermes has ended with ${code ?? signal}`));
    createInterface(this.#vm.stdout).on('line', (line) => {
      if (this.#vm.killed || line === 'undefined') return;
      if (!line.startsWith('@')) return this.errors.push(line);
      for (const [name, ...args] of JSON.parse(line.slice(1))) this.#native[name](...args);
      this.#turns--;
    });
    this.#vm.stdin.write(`globalThis.initialAppState = ${literal(appState)}; void (0, eval)(${literal(host)})\n`);
    this.#turn('start', bundle.replace(/(['"])anna\1/g, literal(user)));
  }

  /** Resolves when the app has handled all that has happened so far. */
  async idle() {
    while (this.#turns && !this.errors.length) await sleep(5);
  }

  click(title) {
    this.#turn('click', title);
  }

  setAppState(state) {
    this.#appState = state;
    // A pause gives up after five seconds by this clock, which a slow machine could otherwise reach.
    this.#turn('freezeClock', state === 'background');
    this.#emit('appStateDidChange', { app_state: state });
    for (const [id, timer] of this.#timers) if (timer.isDue) this.#fire(id);
  }

  /** The sockets of the previous network die without notice. */
  setNetwork(type) {
    if (type !== this.#network) this.killSockets();
    this.#network = type;
    this.#emit('netInfo.networkStatusDidChange', this.#networkState());
  }

  killSockets() {
    for (const ws of this.sockets.values()) ws.isDead = true;
  }

  kill() {
    this.#vm.kill('SIGKILL');
    for (const { handle } of this.#timers.values()) clearInterval(handle);
    for (const ws of this.sockets.values()) ws.terminate();
  }

  #turn(...args) {
    this.#turns++;
    this.#vm.stdin.write(`turn(...JSON.parse(${literal(JSON.stringify(args))}))\n`);
  }

  #emit(event, value) {
    this.#turn('emit', event, value);
  }

  #answer(id, ...args) {
    this.#turn('callBack', id, true, args);
  }

  #networkState() {
    const isConnected = this.#network !== 'none';
    return { type: this.#network, isConnected, isInternetReachable: isConnected, details: { strength: Math.random() } };
  }

  // In the New Architecture, Android's JavaTimerManager fires no timer in the background, not even one of 0 ms.
  #fire(id) {
    const timer = this.#timers.get(id);
    timer.isDue = this.#appState === 'background';
    if (timer.isDue) return;
    if (!timer.repeats) this.#timers.delete(id);
    this.#turn('callBack', id, !timer.repeats, []);
  }

  #connect(url, protocols, id) {
    this.dials++;
    if (this.#network === 'none') return this.#emit('websocketFailed', { id, message: 'Failed to connect' });
    // The app dials the emulator's address for its computer. Android's WebSocketModule sends that as the origin too.
    const { host, pathname } = new URL(url);
    const ws = new WebSocket(`ws://${NODE_ADDRESS}${pathname}`, protocols, { origin: `http://${host}`, headers: { host: this.#hostHeader ?? host } });
    const tell = (event, value) => ws.isDead || this.#emit(event, { id, ...value });
    let message = 'Software caused connection abort';
    this.sockets.set(id, ws);
    ws.on('open', () => tell('websocketOpen', { protocol: ws.protocol }));
    ws.on('message', (data) => tell('websocketMessage', { type: 'text', data: String(data) }));
    ws.on('error', (error) => (message = error.message));
    ws.on('close', (code, reason) => {
      this.sockets.delete(id);
      tell(code === 1006 ? 'websocketFailed' : 'websocketClosed', { code, reason: String(reason), message });
    });
  }

  #native = {
    log: (text, level) => level > 1 && console.log(`the app warns: ${text}`),
    error: (text) => this.errors.push(text),
    show: (texts) => (this.screen = texts.join('|')),
    createTimer: (id, ms, repeats) => this.#timers.set(id, { repeats, handle: (repeats ? setInterval : setTimeout)(() => this.#fire(id), ms) }),
    deleteTimer: (id) => {
      clearInterval(this.#timers.get(id)?.handle);
      this.#timers.delete(id);
    },
    getNetwork: (id) => this.#answer(id, this.#networkState()),
    multiGet: (id, keys) => this.#answer(id, null, keys.map((key) => [key, this.disk.get(key) ?? null])),
    multiSet: (id, pairs) => {
      for (const [key, value] of pairs) this.disk.set(key, value);
      this.#answer(id, null);
    },
    multiRemove: (id, keys) => {
      for (const key of keys) this.disk.delete(key);
      this.#answer(id, null);
    },
    getAllKeys: (id) => this.#answer(id, null, [...this.disk.keys()]),
    fetch: (id, url) => {
      const { host, pathname } = new URL(url);
      get(`http://${NODE_ADDRESS}${pathname}`, { headers: { host: this.#hostHeader ?? host } }, async (response) => {
        this.#answer(id, response.statusCode, await readText(response));
      });
    },
    connect: (url, protocols, options, id) => this.#connect(url, protocols, id),
    send: (text, id) => {
      const ws = this.sockets.get(id);
      if (ws && !ws.isDead) ws.send(text);
    },
    // Android ignores a close before the socket is open.
    close: (code, reason, id) => {
      const ws = this.sockets.get(id);
      if (ws?.readyState === WebSocket.OPEN || ws?.isDead) ws.close(code, reason);
    },
  };
}
