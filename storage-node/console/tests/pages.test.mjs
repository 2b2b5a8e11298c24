import assert from 'node:assert/strict';
import { test } from 'node:test';

import { followCopies, followKeyspaces } from '../pages/data.mjs';
import { TryIt } from '../pages/gossip.mjs';
import { Learn } from '../pages/learn.mjs';
import { headline } from '../pages/now.mjs';

test('it is not said that a ring serves while requests may fail', () => {
  const degraded = severity => headline({ verdict: 'degraded', nodes: {}, problems: [{ severity, title: 'node-2: replicas are being repaired', text: 'Why.' }] });
  assert.deepEqual(degraded('warning'), ['Serving. node-2: replicas are being repaired', 'Why.']);
  assert.deepEqual(degraded('critical'), ['node-2: replicas are being repaired', 'Why.']);
});

test('a node is only offered for a trial if reads and writes go on without it', () => {
  const names = ['a', 'b', 'c'], state = { verdict: 'healthy', asked: 'a', nodes: Object.fromEntries(names.map(name => [name, { liveness: 'alive' }])) };
  const offer = owners => TryIt({ state, ring: { nodes: names.map(name => ({ name })), owners, moves: [] }, others: ['b', 'c'] });
  assert.ok(offer([[0, 1, 2], [1, 2, 0]]));
  assert.equal(offer([[0, 1], [1, 2]]), null);
  assert.equal(offer([[0], [1], [2]]), null);
});

test('an address that names no lesson leads to the first', () => {
  const lesson = name => Learn({ at: [name] }).at(-1).type;
  assert.equal(lesson('nosuch'), lesson(''));
  assert.equal(lesson('constructor'), lesson(''));
});

test('copies that differ are looked at again, but not for a hidden page', async t => {
  const timers = [], found = [], stop = new AbortController();
  const pass = () => { const [look, , wait] = timers.shift(); look(wait); };
  t.mock.method(globalThis, 'setTimeout', (...timer) => { timers.push(timer); });
  const fetched = t.mock.method(globalThis, 'fetch', async () => Response.json({ owners: [{ node: 'a', silent: 'it is down' }] }));
  globalThis.document = { hidden: false };
  t.after(() => { delete globalThis.document; });
  const heard = () => new Promise(done => { found.push(done); });
  const first = heard();
  followCopies('key=k', stop.signal, news => found.shift()(news));
  assert.equal((await first).copies[0].copy, 'silent');
  document.hidden = true;
  pass();
  assert.deepEqual([fetched.mock.callCount(), timers.length], [1, 1]);
  document.hidden = false;
  const second = heard();
  pass();
  await second;
  assert.equal(fetched.mock.callCount(), 2);
  stop.abort();
});

test('keyspaces are asked for until the chosen one is among them', async t => {
  const timers = [], found = [], keyspaces = [{ name: 'new' }];
  const answers = [new Response('', { status: 503 }), Response.json({ keyspaces: [] }), Response.json({ keyspaces })];
  t.mock.method(globalThis, 'setTimeout', look => { timers.push(look); });
  t.mock.method(globalThis, 'fetch', async () => answers.shift());
  await followKeyspaces('new', new AbortController().signal, news => found.push(news));
  while (timers.length) await timers.shift()();
  assert.deepEqual(found, [[], keyspaces]);
});

test('the headline claims no copies that some keys lack', () => {
  const state = { verdict: 'healthy', nodes: { a: {}, b: {}, c: {} }, problems: [], replication_factor: 3 };
  assert.equal(headline(state, { owners: [[0, 1, 2], [1]] })[1], '3 nodes hold 1 to 3 replicas of every key.');
  assert.equal(headline(state, { owners: [[0, 1, 2], [1, 2, 0]] })[1], '3 nodes hold 3 replicas of every key.');
});
