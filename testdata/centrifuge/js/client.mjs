// Subscribes to channels with the Centrifuge SDK for JavaScript, and says what happens: a JSON object a line.
// What it reads and which variables it takes, ../run.sh says.
import { readFile } from 'node:fs/promises';
import { createInterface } from 'node:readline';

const [url, ...channels] = process.argv.slice(2);
const { SDK_PROTOBUF, SDK_TOKEN, SDK_OLD, SDK_DATA, SDK_FILTER } = process.env;
const { Centrifuge } = await import((SDK_OLD ? 'centrifuge-5.6' : 'centrifuge') + (SDK_PROTOBUF ? '/build/protobuf' : ''));

const say = (event, about) => console.log(JSON.stringify({ event, ...about }));
// In Protobuf the SDK takes and gives bytes.
const read = (data) => (SDK_PROTOBUF ? JSON.parse(new TextDecoder().decode(data) || 'null') : data);
const written = (json) => (SDK_PROTOBUF ? new TextEncoder().encode(json) : JSON.parse(json));

const client = new Centrifuge(url, {
  timeout: 30000, // the machine may be busy
  getToken: SDK_TOKEN ? async () => (await readFile(SDK_TOKEN, 'utf8')).trim() : null, // undefined would count as a function
});
client.on('connecting', ({ code, reason }) => say('connecting', { code, reason }));
client.on('connected', () => say('connected'));
client.on('disconnected', ({ code, reason }) => say('disconnected', { code, reason }));
client.on('error', ({ error }) => say('error', { code: error.code, reason: error.message }));

for (const channel of channels) {
  const sub = client.newSubscription(channel, { data: SDK_DATA ? written(SDK_DATA) : null, tagsFilter: SDK_FILTER ? JSON.parse(SDK_FILTER) : null });
  sub.on('subscribing', ({ code, reason }) => say('subscribing', { channel, code, reason }));
  sub.on('subscribed', ({ wasRecovering, recovered }) => say('subscribed', { channel, wasRecovering, recovered }));
  sub.on('publication', ({ offset, data, tags }) => say('publication', { channel, offset: Number(offset), data: read(data), tags }));
  sub.on('unsubscribed', ({ code, reason }) => say('unsubscribed', { channel, code, reason }));
  sub.on('error', ({ error }) => say('error', { channel, code: error.code, reason: error.message }));
  sub.subscribe();
}
client.connect();

const commands = {
  connect: () => client.connect(),
  disconnect: () => client.disconnect(),
  rpc: async (method, json) => say('rpc', { data: read((await client.rpc(method, written(json))).data) }),
  publish: async (channel, json) => say('publish', { channel, data: await client.publish(channel, written(json)) }),
  filter: async (channel, json) => {
    const sub = client.getSubscription(channel);
    sub.setTagsFilter(JSON.parse(json));
    sub.unsubscribe();
    sub.subscribe();
  },
  history: async (channel, limit) => {
    const { publications } = await client.history(channel, { limit: Number(limit) });
    say('history', { channel, data: publications.map(({ data }) => read(data)) });
  },
};
for await (const line of createInterface({ input: process.stdin })) {
  const [, command, first, rest] = line.match(/^(\S+) ?(\S*) ?(.*)$/);
  Promise.resolve(commands[command](first, rest)).catch((error) => say('error', { code: error.code, reason: error.message }));
}
client.disconnect();
