// The page of slowlink.mjs. It shows the prices as lists and as an event stream, and samples the age of their oldest row.
const SAMPLE_MS = 230;

export class Phone {
  clients = new Map();
  views = new Map();

  constructor(Tidewire) {
    this.Tidewire = Tidewire;
  }

  openList({ name, rows, address }) {
    const client = new this.Tidewire({ nodes: [address], hiddenMs: Infinity });
    const list = client.list('/prices/*');
    list.subscribe(() => {});
    this.clients.set(name, client);
    this.sample(name, rows, () => ({ isLive: list.get().isLive, times: [...list.get().records.values()].map((record) => record.timestamp) }));
  }

  // A stream is stale if the node says so, or if the heartbeat that the node has announced is overdue.
  openStream({ name, rows, address }) {
    const source = new EventSource(`http://${address}/sse?subject=/prices/*&state=true`);
    const on = (event, f) => source.addEventListener(event, ({ data }) => f(JSON.parse(data)));
    const times = new Map();
    let opened = 0;
    let deadline = Infinity;
    let isStale = false;
    source.onopen = () => (opened = performance.now());
    on('msg', ({ subject, ts }) => times.set(subject, ts));
    on('stale', () => (isStale = true));
    on('fresh', () => (isStale = false));
    on('hb', (hb) => (deadline = hb.timeout_ms ? opened + hb.elapsed_ms + hb.timeout_ms : Infinity));
    this.sample(name, rows, () => ({ isLive: !isStale && performance.now() < deadline, times: [...times.values()] }));
  }

  sample(name, rows, read) {
    const ages = [];
    let oldestLive = 0;
    setInterval(() => {
      const { isLive, times } = read();
      if (times.length < rows) return;
      const age = Date.now() - Math.min(...times);
      ages.push(age);
      ages.sort((a, b) => a - b);
      if (isLive) oldestLive = Math.max(oldestLive, age);
      this.views.set(name, { isLoaded: true, isLive, age, oldestLive, medianAge: ages[ages.length >> 1] });
    }, SAMPLE_MS);
  }

  view(name) {
    return this.views.get(name) ?? { isLoaded: false };
  }

  // publish returns the time until the answer.
  async publish(name) {
    const began = performance.now();
    await this.clients.get(name).publish('/orders/1', { buy: 1 });
    return performance.now() - began;
  }
}
