import assert from 'node:assert/strict';
import { test } from 'node:test';

import { compare } from '../copies.mjs';

const [milk, eggs] = [{ id: 'a:1', written_ms: 1, bytes: 4 }, { id: 'b:1', written_ms: 2, bytes: 4 }];

test('each owner is told by what it has and lacks of the versions that count', () => {
  const owners = [
    { node: 'x', versions: [milk, eggs] },
    { node: 'y', versions: [milk] },
    { node: 'z', versions: [] },
    { node: 'gone', silent: 'it is down' },
  ];
  const told = compare(owners).map(({ node, copy, lacks }) => [node, copy, lacks.map(({ id }) => id).join()]);
  assert.deepEqual(told, [['x', 'same', ''], ['y', 'stale', 'b:1'], ['z', 'absent', 'a:1,b:1'], ['gone', 'silent', '']]);
});

test('who still has what others know to be replaced is stale, and nobody lacks it', () => {
  const owners = [{ node: 'x', versions: [{ ...milk, replaced: true }] }, { node: 'y', versions: [eggs] }];
  assert.deepEqual(compare(owners).map(({ copy }) => copy), ['stale', 'same']);
});

test('a key that nobody knows is the same everywhere', () => {
  assert.deepEqual(compare([{ node: 'x', versions: [] }]).map(({ copy }) => copy), ['same']);
});
