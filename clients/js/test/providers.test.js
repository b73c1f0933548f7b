// A user stays the same while her provider changes the other claims of her tokens. The tokens are made up, in the
// providers' shapes.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { providers, tokenWith } from './support/providers.js';
import { eventually, once } from './support/stand.js';
import { errorsOf, memoryStore, table, unkey, visit, watch, written } from './support/table.js';

// Each release has written these items with Anna's first token: a list with one row, and a waiting publish.
const stores = JSON.parse(readFileSync(new URL('support/stores-of-releases.json', import.meta.url), 'utf8'));

async function cluster(t, claim, namesClaim) {
  const { node, client } = await table(t);
  Object.assign(node, { namesUsers: true, namesClaim, claim });
  node.put('/t/anna', 'secret');
  return { node, client };
}

async function storeOfThisRelease(client, token) {
  const store = memoryStore();
  await visit(client({ store, storeKey: 'k', token }));
  const k = client({ store, storeKey: 'k', token });
  k.pause();
  k.publish('/t/note', 1).catch(() => {});
  await k.close();
  return store;
}

for (const [provider, { claim, first, later, other }] of Object.entries(providers)) {
  for (const namesClaim of [true, false]) {
    const nodes = namesClaim ? 'nodes that name the claim' : 'nodes that name no claim';

    test(`${provider}, ${nodes}: a later token ends no publish and no hold`, async (t) => {
      const { node, client } = await cluster(t, claim, namesClaim);
      let claims = first;
      const k = client({ token: () => tokenWith(claims) });
      const errors = errorsOf(k);
      const here = k.hold('/here/anna', 1);
      await eventually('held', () => here.subject);
      claims = later;
      k.networkChanged();
      await Promise.all([k.publish('/t/a', 1), k.publish('/t/a', 2)]);
      await eventually('held again', () => here.subject);
      assert.deepEqual([written(node), node.authors], [['secret', 1, 2], [first[claim], first[claim]]]);
      if (namesClaim || claim === 'sub') assert.deepEqual(errors, []);
    });

    for (const release of ['0.9.0', '0.10.0', 'this release']) {
      test(`${provider}, ${nodes}: a store of ${release} opens whole for its owner, and for nobody else`, async (t) => {
        const { node, client } = await cluster(t, claim, namesClaim);
        const store = stores[release] ? memoryStore(new Map(Object.entries(stores[release][provider]))) : await storeOfThisRelease(client, tokenWith(first));
        const open = (claims) => client({ store, storeKey: 'k', token: tokenWith(claims) });
        const before = new Map(store.items);
        node.isDown = true;
        const ben = open(other);
        const his = watch(ben.list('/t/*'));
        assert.equal((await once(ben, 'error')).code, 'other_user');
        await ben.logout();
        assert.deepEqual([his.seen.filter((s) => s.records.size), store.items], [[], before]);

        const anna = open(later);
        const hers = watch(anna.list('/t/*'));
        // Only a node can tell which of two claims with her id counts, unless one is `sub`.
        const isAmbiguous = provider === 'workspaces' && (release === '0.10.0' || (release === 'this release' && !namesClaim));
        if (isAmbiguous) await once(anna, 'error');
        else await eventually('her row and her note, offline', () => hers.keys === 'anna' && anna.pending.length);
        node.isDown = false;
        await eventually('her note', () => hers.keys === 'anna,note');
        assert.deepEqual(node.authors, [first[claim]]);
        await anna.logout();
        assert.equal(store.items.size, 0);
      });

      test(`${provider}, ${nodes}: a store of ${release} without a key moves to its owner's, and to no other`, async (t) => {
        const { node, client } = await cluster(t, claim, namesClaim);
        const store = stores[release] ? memoryStore(new Map(Object.entries(stores[release][provider]))) : await storeOfThisRelease(client, tokenWith(first));
        unkey(store.items);
        const before = new Map(store.items);
        const ben = client({ store, storeKey: 'his', token: tokenWith(other) });
        await ben.publish('/chat/b', 2);
        await ben.logout();
        assert.deepEqual(store.items, before);

        const hers = watch(client({ store, storeKey: 'hers', token: tokenWith(later) }).list('/t/*'));
        await eventually('her note', () => hers.keys === 'anna,note');
        assert.deepEqual(node.authors, [other[claim], first[claim]]);
      });
    }
  }

  test(`${provider}: a later token hides nothing before the first connection`, async (t) => {
    const { node, client } = await cluster(t, claim, true);
    node.isDown = true;
    const store = memoryStore();
    const k = client({ store, storeKey: 'k', token: tokenWith(first) });
    k.publish('/t/note', 1).catch(() => {});
    await eventually('stored', () => k.pending[0]?.isStored);
    await k.close();
    const next = client({ store, storeKey: 'k', token: tokenWith(later) });
    await eventually('her note', () => next.pending.length);
  });
}
