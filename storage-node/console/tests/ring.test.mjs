import assert from 'node:assert/strict';
import { test } from 'node:test';

import { arcs, inOrder, ownerSets, partitionAt, quorum, share, states } from '../ring.mjs';

/** Four partitions of five nodes; `moves` as the node tells them. */
const ring = (moves = []) => ({
  nodes: ['a', 'b', 'c', 'd', 'e'].map(name => ({ name })),
  owners: [[0, 1, 2], [1, 2, 3], [2, 3, 4], [3, 4, 0]],
  moves,
});

const without = (...names) => name => names.includes(name);

test('a partition is as what is left of its owners', () => {
  assert.deepEqual(states(ring(), without()), ['whole', 'whole', 'whole', 'whole']);
  assert.deepEqual(states(ring(), without('a')), ['missing', 'whole', 'whole', 'missing']);
  assert.deepEqual(states(ring(), without('a', 'b')), ['lost', 'missing', 'whole', 'missing']);
});

test('while a partition moves its new owners are needed too', () => {
  const moving = ring([{ partition: 0, from: 'a', to: 'e', stage: 'STREAM' }]);
  assert.deepEqual(ownerSets(moving, 0), [['a', 'b', 'c'], ['b', 'c', 'e']]);
  assert.equal(states(moving, without())[0], 'moving');
  assert.equal(states(moving, without('e'))[0], 'missing');
  assert.equal(states(moving, without('b', 'e'))[0], 'lost');
  const settled = ring([{ partition: 0, from: 'a', to: 'e', stage: 'PREPARE' }]);
  assert.equal(states(settled, without('e'))[0], 'moving');
  const served = ring([{ partition: 0, from: 'd', to: 'a', stage: 'READ_NEW' }]);
  assert.deepEqual(ownerSets(served, 0), [['a', 'b', 'c'], ['b', 'c', 'd']]);
});

test('neighbours that are alike are one arc, and a whole circle is drawn', () => {
  const paths = arcs(['whole', 'whole', 'lost', null], 100);
  assert.deepEqual(Object.keys(paths), ['whole', 'lost']);
  assert.equal(paths.whole, 'M0.0 -100.0A100 100 0 0 1 0.0 100.0');
  assert.equal(arcs(Array(256).fill('whole'), 100).whole.match(/A/g).length, 2);
});

test('of the largest ring each slice is as its worst partition', () => {
  const all = Array(16384).fill('whole');
  all[5000] = 'missing';
  all[5001] = 'lost';
  const paths = arcs(all, 100);
  assert.deepEqual(Object.keys(paths), ['whole', 'lost']);
  assert.ok(paths.whole.length < 500);
});

test('a point of the picture is in the partition that is drawn there', () => {
  assert.equal(partitionAt(1, -100, 4), 0);
  assert.equal(partitionAt(100, 1, 4), 1);
  assert.equal(partitionAt(-1, -100, 4), 3);
  assert.equal(partitionAt(0, 0, 4), null);
});

test('nodes stand by zone, and as people count', () => {
  const nodes = { 'n-10': { zone: 'a' }, 'n-2': { zone: 'a' }, 'n-1': { zone: 'b' } };
  assert.deepEqual(inOrder(nodes), ['n-2', 'n-10', 'n-1']);
});

test('what can be served depends on how many copies are asked', () => {
  const gone = without('a', 'b');
  assert.equal(share(ring(), gone, () => 1), 1);
  assert.equal(share(ring(), gone, quorum), 0.75);
  assert.equal(share(ring(), gone, copies => copies), 0.25);
});
