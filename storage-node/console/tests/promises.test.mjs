import assert from 'node:assert/strict';
import { test } from 'node:test';

import { copiesOf, promises } from '../quorum.mjs';
import { begin, opinions, step, toggle } from '../rumors.mjs';

test('a read sees the last write when both ask more than all copies together', () => {
  assert.deepEqual(promises({ n: 3, w: 2, r: 2 }), { seesLatest: true, overlap: 1, readsSurvive: 1, writesSurvive: 1 });
  assert.equal(promises({ n: 3, w: 1, r: 2 }).seesLatest, false);
  assert.equal(promises({ n: 3, w: 3, r: 1 }).seesLatest, true);
});

test('levels are numbers of copies', () => {
  assert.deepEqual(['one', 'quorum', 'all', '2', '9'].map(level => copiesOf(level, 3)), [1, 2, 3, 2, 3]);
  assert.equal(copiesOf('quorum', 4), 3);
});

/** The same each time. */
const lots = () => { let seed = 1; return () => (seed = (seed * 16807) % 2147483647) / 2147483647; };

test('in the made-up ring all find out who is gone, and who is back', () => {
  const random = lots();
  let model = toggle(begin(12), 4);
  for (let round = 0; round < 20; round++) model = step(model, 8, random);
  assert.deepEqual(opinions(model, 4), { alive: 0, suspect: 0, down: 11 });
  assert.deepEqual(opinions(model, 5), { alive: 10, suspect: 0, down: 0 });
  model = toggle(model, 4);
  for (let round = 0; round < 20; round++) model = step(model, 8, random);
  assert.deepEqual(opinions(model, 4), { alive: 11, suspect: 0, down: 0 });
});
