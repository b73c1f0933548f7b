// This file connects simulated tabs with a scripted node in memory. Each direction of a connection keeps its order.
import { EventEmitter } from 'node:events';

const TCP_TIMEOUT_MS = 120_000;

/** The node's end of a connection has the methods of a socket of the package `ws`. */
class Connection extends EventEmitter {
  readyState = 0;
  /** Frames vanish in both directions, and neither end is told, as after a change of the network. */
  isBlackHole = false;

  #network;
  #toNode;
  #toTab;

  constructor(network, tab, name) {
    super();
    const { sim, node } = network;
    this.#network = network;
    this.tab = tab;
    this.name = name;
    this.#toNode = sim.fifo('frame');
    this.#toTab = sim.fifo('frame');
    /** This is the `WebSocket` that the client has. */
    this.socket = {
      readyState: 0,
      onopen: null,
      onmessage: null,
      onerror: null,
      onclose: null,
      send: (frame) => this.#toNode(() => {
        if (this.readyState !== 1 || this.isBlackHole) return;
        sim.trace?.(name, '>', frame);
        this.emit('message', frame);
      }),
      close: () => {
        sim.trace?.(name, 'is closed by its tab');
        this.socket.readyState = 3;
        tab.onKill.delete(this.socket.close);
        this.#toNode(() => this.terminate());
      },
    };
    tab.onKill.add(this.socket.close);
    this.#toNode(() => {
      if (this.readyState || node.isDown) return this.terminate();
      this.readyState = 1;
      this.#deliver(() => (this.socket.readyState = 1));
      node.serve(this);
    });
  }

  send(data) {
    this.#deliver(() => {
      this.#network.sim.trace?.(this.name, '<', data);
      this.socket.onmessage?.({ data });
    });
  }

  terminate() {
    if (this.readyState === 3) return;
    this.readyState = 3;
    this.#network.connections.delete(this);
    this.emit('close');
    this.#toTab(() => {
      if (this.socket.readyState === 3) return;
      this.#network.sim.trace?.(this.name, 'is cut');
      this.socket.readyState = 3;
      this.socket.onclose?.({ code: 1006, reason: '' });
    });
  }

  #deliver(run) {
    this.#toTab(() => this.socket.readyState === 3 || this.isBlackHole || run());
  }
}

export class Network {
  connections = new Set();

  #dialled = 0;

  /** The node has `serve(socket)` and `answer(request, response)`, as for `ws` and `node:http`, and may have `isDown`. */
  constructor(sim, node) {
    this.sim = sim;
    this.node = node;
  }

  /** Ends all connections. Frames to the node are lost, and those that it has sent still arrive. */
  cut() {
    for (const connection of [...this.connections]) connection.terminate();
  }

  /** Makes all connections lose their frames, until the operating system gives up on them. */
  dropSilently() {
    for (const connection of this.connections) {
      connection.isBlackHole = true;
      this.sim.after(TCP_TIMEOUT_MS, () => connection.terminate());
    }
  }

  /** Returns the connections that a tab has not closed. */
  openIn(tab) {
    return [...this.connections].filter((c) => c.tab === tab && c.socket.readyState !== 3);
  }

  /** Returns the tab's `WebSocket`. */
  socketsFor(tab) {
    const dial = () => {
      const connection = new Connection(this, tab, `${tab.name}.${++this.#dialled}`);
      this.connections.add(connection);
      return connection.socket;
    };
    return function WebSocket() {
      return dial();
    };
  }

  fetch(tab, url, { signal, headers } = {}) {
    const { sim } = this;
    return new Promise((resolve, reject) => {
      signal?.addEventListener('abort', () => reject(new Error('aborted')));
      const writeHead = (status, fields = {}) => ({
        end: (body = '') => sim.after(sim.delay('http'), tab.task(() => {
          sim.trace?.(tab.name, 'GET', url, status, JSON.stringify(fields), body);
          resolve({ status, ok: status === 200, headers: { get: (name) => fields[name] }, text: async () => body, json: async () => JSON.parse(body) });
        })),
      });
      sim.after(sim.delay('http'), () => this.node.answer({ url, headers: { authorization: headers?.Authorization } }, { writeHead }));
    });
  }
}
