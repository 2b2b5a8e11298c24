import assert from 'node:assert/strict';
import { test } from 'node:test';

import { merge, split, watch } from '../live.mjs';

test('a patch changes what it names, removes what is null and leaves the rest as it was', () => {
  const before = { a: 1, nodes: { x: { liveness: 'alive', since_ms: 5 }, y: { liveness: 'alive' } }, log: [1] };
  const after = merge(before, { a: null, nodes: { x: { liveness: 'down', since_ms: null } }, log: [2, 1], b: { c: 3 } });
  assert.deepEqual(after, { nodes: { x: { liveness: 'down' }, y: { liveness: 'alive' } }, log: [2, 1], b: { c: 3 } });
  assert.equal(after.nodes.y, before.nodes.y);
  assert.equal(before.a, 1);
});

test('a page that was hidden is not called live while its node does not answer', async t => {
  const timers = new Set(), first = new TextEncoder().encode('event: state\ndata: {"verdict":"healthy"}\n\n');
  const answers = [new Response(new ReadableStream({ start: stream => stream.enqueue(first) })), new Promise(() => {})];
  t.mock.method(globalThis, 'fetch', async () => answers.shift());
  t.mock.method(globalThis, 'setTimeout', (...timer) => { timers.add(timer); return timer; });
  t.mock.method(globalThis, 'clearTimeout', timer => timers.delete(timer));
  globalThis.document = new EventTarget();
  t.after(() => { delete globalThis.document; });
  let last;
  await new Promise(done => watch(news => done(last = news)));
  const pass = time => [...timers].forEach(([then, wait]) => wait <= time && then());
  pass(3000);
  assert.equal(last.error, null);
  for (const hidden of [true, false]) Object.assign(document, { hidden }).dispatchEvent(new Event('visibilitychange'));
  pass(3000);
  assert.deepEqual([last.state, last.error], [{ verdict: 'healthy' }, 'it has not answered yet']);
});

test('events are taken as they become complete, and signs of life are none', () => {
  const first = split('event: state\ndata: {"a":1}\n\n:\n\nevent: cha');
  assert.deepEqual(first, { events: [{ type: 'state', data: { a: 1 } }], rest: 'event: cha' });
  const second = split(`${first.rest}nge\ndata: {"a":null}\n\n`);
  assert.deepEqual(second, { events: [{ type: 'change', data: { a: null } }], rest: '' });
});
