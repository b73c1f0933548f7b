// This file puts the scripted node of ../table.js into a simulation.
import { TableNode } from '../table.js';
import { Network } from './network.js';

export class SimulatedTableNode extends TableNode {
  url = 'node:1';

  #wakers = new Set();

  constructor(sim) {
    super();
    this.sim = sim;
    this.pick = sim.pick;
    this.clock = () => sim.unixMs;
    this.network = new Network(sim, this);
  }

  put(subject, data) {
    const record = super.put(subject, data);
    this.sim.trace?.('put', JSON.stringify(record));
    for (const wake of this.#wakers) wake();
    return record;
  }

  cut() {
    this.network.cut();
  }

  isFull() {
    return false;
  }

  /** Calls `pump` only while there may be something to send, so that idle virtual time costs nothing. */
  pace(ws, pump) {
    let isScheduled = false;
    const wake = () => {
      if (isScheduled) return;
      isScheduled = true;
      this.sim.after(this.sim.delay('node'), () => {
        isScheduled = false;
        if (ws.readyState === 1 && pump()) wake();
      });
    };
    let heartbeat;
    const beat = () => {
      heartbeat = this.sim.after(25_000, () => {
        ws.send('{"op":"hb"}');
        beat();
      });
    };
    beat();
    this.#wakers.add(wake);
    ws.on('message', wake);
    ws.on('close', () => {
      this.#wakers.delete(wake);
      heartbeat.run = undefined;
    });
  }
}
