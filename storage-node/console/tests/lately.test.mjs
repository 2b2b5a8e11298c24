import assert from 'node:assert/strict';
import { test } from 'node:test';

import { lines, path } from '../lately.mjs';

test('rows become figures a second, shares and times, and what there was not is no 0', () => {
  const rows = [{ requests: 50, failed: 5, p99_ms: 4 }, { requests: 0, failed: 0 }, { requests: 10, failed: 0, p99_ms: 2 }];
  const [requests, failed, p99] = lines({ every_ms: 5000, rows });
  assert.deepEqual([requests.values, requests.highest, requests.last], [[10, 0, 2], 10, 2]);
  assert.deepEqual([failed.values, p99.values], [[0.1, undefined, 0], [4, undefined, 2]]);
});

test('a line ends at the right, with gaps', () => {
  assert.equal(path({ values: [4, undefined, 2], highest: 4 }, 119, 20), 'M117.0 0.0h.1M119.0 10.0h.1');
  assert.equal(path({ values: [0, 0], highest: 0 }, 119, 20), 'M118.0 20.0h.1L119.0 20.0');
});
