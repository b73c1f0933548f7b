// These tests use examples/react-native against a real node. TestReactNative starts the node, and runs them by run.sh.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { Phone } from './phone.mjs';

const { NODE_ADDRESS, TOKEN } = process.env;
const TEA = 'green tea 🍵';
const BUTTON = 'ORDER TEA';
const STEPS = 6000; // A wait has this many steps of 20 ms, so the time in which the machine is blocked does not count.

async function until(get, want) {
  for (let step = 0; step < STEPS && !isDeepStrictEqual(await get(), want); step++) await sleep(20);
  assert.deepEqual(await get(), want);
}

async function ask(method, path, body) {
  const response = await fetch(`http://${NODE_ADDRESS}${path}`, { method, body, headers: { authorization: `Bearer ${TOKEN}` } });
  assert.ok(response.ok, `${path}: ${response.status}`);
  return response.json();
}

const items = async (user) => (await ask('GET', `/state?subject=/orders/${user}/*`)).map(({ data }) => data.item).sort();
const put = (user, item) => ask('POST', `/publish?subject=/orders/${user}/0`, JSON.stringify({ item }));

/** Returns a new user who has ordered a lamp. */
async function newUser() {
  const user = randomUUID();
  await put(user, 'lamp');
  return user;
}

async function shows(phone, ...texts) {
  const want = [...texts, BUTTON].join('|');
  await until(() => phone.errors.length > 0 || phone.screen, want).catch((error) => assert.fail(phone.errors.join('\n') || error));
}

function start(t, options) {
  const phone = new Phone(options);
  t.after(() => {
    phone.kill();
    assert.deepEqual(phone.errors, []);
  });
  return phone;
}

test('an order outlives flight mode and a kill', async (t) => {
  const user = await newUser();
  let phone = start(t, { user });
  await shows(phone, 'lamp');
  phone.setNetwork('none');
  phone.click(BUTTON);
  await shows(phone, 'Not live', '1 waiting', 'lamp');
  phone.setAppState('background');
  await phone.idle();
  phone.kill();

  phone = start(t, { user, disk: phone.disk, network: 'none' });
  await shows(phone, 'Not live', '1 waiting', 'lamp');
  phone.setNetwork('wifi');
  await shows(phone, 'lamp', TEA);
  assert.deepEqual(await items(user), [TEA, 'lamp']);
});

test('only a new network costs a connection, and none in the background', async (t) => {
  const user = await newUser();
  const phone = start(t, { user });
  await shows(phone, 'lamp');
  let { dials } = phone;
  phone.setAppState('inactive');
  phone.setAppState('active');
  phone.setNetwork('wifi');
  await put(user, 'kettle');
  await shows(phone, 'kettle');
  assert.equal(phone.dials, dials);

  phone.setNetwork('cellular');
  await phone.idle();
  assert.equal(phone.dials, dials + 1);
  await put(user, 'teapot');
  await shows(phone, 'teapot');

  phone.setAppState('background');
  await until(() => phone.sockets.size, 0);
  dials = phone.dials;
  phone.setNetwork('wifi');
  await phone.idle();
  assert.equal(phone.dials, dials);
  await put(user, 'toaster');
  phone.setAppState('active');
  await shows(phone, 'toaster');
});

test('in the background, without timers, the app sends its order past a dead socket and disconnects', async (t) => {
  const user = await newUser();
  const phone = start(t, { user });
  await shows(phone, 'lamp');
  phone.killSockets();
  phone.click(BUTTON);
  await shows(phone, '1 waiting', 'lamp');
  phone.setAppState('background');
  await until(() => items(user), [TEA, 'lamp']);
  await until(() => phone.sockets.size, 0);
  phone.setAppState('active');
  await shows(phone, 'lamp', TEA);
});

test('an app that starts in the background connects when it is shown', async (t) => {
  const user = await newUser();
  const phone = start(t, { user, appState: 'background' });
  await phone.idle();
  assert.equal(phone.dials, 0);
  phone.setAppState('active');
  await shows(phone, 'lamp');
});

test('the app says why a node refuses its connection', async (t) => {
  const phone = new Phone({ user: await newUser(), hostHeader: 'unknown.example' });
  t.after(() => phone.kill());
  await until(() => /TIDEWIRE_HOSTS/.test(phone.screen) || phone.screen, true);
});
