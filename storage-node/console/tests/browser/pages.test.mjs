// The console as somebody sees it in whose cluster nodes come, hang and die, one after the other. The tests go on from each
// other.

import { after, before, test } from 'node:test';
import assert from 'node:assert/strict';
import { Browser } from './chromium.mjs';
import { PAGES } from './addresses.mjs';
import { Ring } from './ring.mjs';

/** A browser or a ring that hangs holds nobody up for longer. */
const WITHIN = { timeout: 90_000 };

/** Others use the processors, too: the best of so many times counts. */
const TIMES = 3;

/** Pages that show each node. */
const LIVE = ['#/', '#/ring', '#/gossip'];

const pause = time => new Promise(done => setTimeout(done, time));

/** Notes each step of what is in progress, by node. */
const WATCH_PROGRESS = `globalThis.progress = {};
new MutationObserver(() => {
  for (const bar of document.querySelectorAll('[data-operation] progress')) {
    const steps = progress[bar.getAttribute('aria-label').split(':')[0]] ??= [];
    if (steps.at(-1) !== bar.value) steps.push(bar.value);
  }
}).observe(document.body, { attributes: true, childList: true, subtree: true })`;

/** How many partitions are whole, lack a copy and are below quorum, as the page says. */
const COUNTS = '[...document.querySelectorAll(".counts b")].map(one => Number(one.textContent.replace(/\\D/g, "")))';

const ring = new Ring({ nodes: 4 }), browser = new Browser(), live = [];
let page;

/** All pages that show it see a node so, within so many seconds. */
const allSee = (node, liveness, seconds) => Promise.all(live.map(one => one.see(`[data-node=node-${node}]${liveness}`, seconds)));

before(async () => {
  await ring.start();
  page = await browser.open(`${ring.http(1)}/`);
  for (const hash of LIVE) live.push(await browser.open(`${ring.http(1)}/console/${hash}`));
}, WITHIN);
after(() => browser.close().finally(() => ring.stop()), WITHIN);

test('a healthy ring is called that within a second', WITHIN, async () => {
  await page.see('[data-verdict=healthy]');
  const took = [];
  for (let time = 0; time < TIMES; time++) {
    const began = performance.now(), another = await browser.open(`${ring.http(2)}/`);
    await another.see('[data-verdict=healthy]');
    took.push(performance.now() - began);
    assert.deepEqual(another.complaints, []);
    await another.close();
  }
  assert.ok(Math.min(...took) < 1000, `it takes ${took} ms`);
});

test('an address that names nothing leads to a page all the same', WITHIN, async () => {
  for (const [hash, there] of [['#/constructor', '[data-verdict]'], ['#/ring/node/constructor', 'form.find'], ['#/learn/constructor', 'nav.lessons']]) {
    const lost = await browser.open(`${ring.http(1)}/console/${hash}`);
    await lost.see(there);
    assert.deepEqual(lost.complaints, []);
    await lost.close();
  }
});

test('values that were written without knowing of each other are shown with what both began with', WITHIN, async () => {
  // An owner remembers only what a write has found in its own copy, and any owner may make the next two.
  const first = await ring.put(1, 'cart', '["bread"]', undefined, 'all');
  await ring.put(1, 'cart', '["bread", "milk"]', first);
  await ring.put(2, 'cart', '["bread", "eggs"]', first);
  await page.go('#/data/kv/cart');
  await page.see('[data-sibling] + [data-sibling]');
  const shown = '[...document.querySelectorAll("[data-sibling] pre")].map(one => JSON.parse(one.textContent).join()).sort()';
  assert.deepEqual(await page.evaluate(shown), ['bread,eggs', 'bread,milk']);
  assert.match(await page.see('[data-ancestor] pre'), /^\["bread"\]$/);
  await page.see('[data-replica][data-copy=same] ~ [data-replica][data-copy=same] ~ [data-replica][data-copy=same]');

  await ring.put(3, 'cart', '["bread", "milk", "eggs"]', await ring.context(3, 'cart'));
  await page.evaluate('[...document.querySelectorAll("button")].find(one => one.textContent === "Read again").click()');
  await page.see('main:has([data-sibling]):not(:has([data-sibling] + [data-sibling]))');
  assert.deepEqual(await page.evaluate(shown), ['bread,milk,eggs']);
  await page.see('main:not(:has([data-ancestor]))');
  await page.go('#/');
  // A row is ended every five seconds, and asked for as often.
  await page.see('[data-lately] path', 20);
});

test('commands act on this ring, whatever its ports', WITHIN, async () => {
  const port = node => new URL(ring.http(node)).port - 1;
  assert.equal(await live[2].see('.command code'), `kill -9 $(lsof -t -i tcp:${port(4)} -s tcp:listen)`);
  await page.go('#/data');
  assert.equal(await page.see('.data .command code'), `annulus put greeting hello --endpoint 127.0.0.1:${port(1)}`);
});

test('a node that is added is seen to get its share under load, and to lose none of it on the way', WITHIN, async () => {
  const [, onRing] = live;
  await page.go('#/');
  await page.evaluate(WATCH_PROGRESS);
  let isAdded = false;
  const added = ring.add().finally(() => { isAdded = true; });
  const load = (async () => {
    for (let key = 0; !isAdded; key++) {
      await ring.put(1 + key % 3, `load-${key}`, 'something');
      await pause(10);
    }
  })();
  await page.see('[data-node=node-5][data-liveness=alive]', 30);
  await Promise.all([page.see('[data-operation] progress', 30), onRing.see('svg path[data-partitions=moving]', 30), added, load]);
  await page.see('[data-verdict=healthy]', 40);
  await page.see('main:not(:has([data-operation]))', 40);
  const { 'node-5': steps } = await page.evaluate('progress');
  assert.ok(steps.length > 1, `it is seen at ${steps} alone`);
  assert.deepEqual(steps, [...steps].sort((one, other) => one - other));
});

test('a node that hangs is down, and alive again once it goes on; then it gets what it missed', WITHIN, async () => {
  ring.kill(2, 'SIGSTOP');
  await allSee(2, '[data-liveness=down]', 20);
  for (let key = 0; key < 20; key++) await ring.put(1, `missed-${key}`, 'something');
  assert.match(await page.see('[data-kept-for=node-2]'), /^Keeps \d+ writes?\b/);
  ring.kill(2, 'SIGCONT');
  await allSee(2, '[data-liveness=alive]', 5);
  await page.see('main:not(:has([data-kept-for]))', 30);
  await page.see('[data-verdict=healthy]', 30);
  assert.match(await page.see('.log'), /node-2 alive.*node-2 down.*node-2 suspect/s);
});

test('all pages know a killed node as a suspect within 5 s, and as down within 15 s', WITHIN, async () => {
  ring.kill(3);
  const killed = performance.now(), left = seconds => seconds - (performance.now() - killed) / 1000;
  await allSee(3, ':not([data-liveness=alive])', left(5));
  await allSee(3, '[data-liveness=down]', left(15));
  assert.match(await page.see('[data-verdict=degraded] [data-problem=AnnulusDegraded] h1'), /^Serving\. node-3 is down/);
});

test('all pages work while most keys lack their quorum', WITHIN, async () => {
  for (const node of [2, 4]) ring.kill(node);
  for (const node of [2, 4]) await allSee(node, '[data-liveness=down]', 20);
  // The verdict comes with the first of the two, and this page may hear of the second later than the others.
  for (const node of [2, 4]) await page.see(`[data-node=node-${node}][data-liveness=down]`);
  await page.see('[data-verdict=unavailable]');
  const [whole, missing, lost] = await page.evaluate(COUNTS), share = lost / (whole + missing + lost);
  // Of three copies on five nodes, three of which are down, two or more are down in 7 of 10 cases.
  assert.ok(share > 0.6 && share < 0.8, `${lost} partitions are below quorum, ${missing} lack a copy, ${whole} are whole`);
  const late = await browser.open(`${ring.http(1)}/`, { width: 360, dark: true });
  for (const [hash, there] of Object.values(PAGES)) {
    await late.go(hash);
    await late.see(there);
    assert.equal(await late.evaluate('document.documentElement.scrollWidth <= innerWidth'), true, `${hash} is wider than a phone`);
  }
  for (const one of [page, late, ...live]) assert.deepEqual(one.complaints, []);
});

test('whoever looks on holds up no node that is to end, and keeps what was seen last', WITHIN, async () => {
  const took = await ring.end(1);
  assert.ok(took < 2000, `it ended after ${took} ms`);
  assert.match(await page.see('[data-stale]'), /^No news from this node/);
  assert.equal(await page.see('[data-verdict=unknown] h1'), 'This node does not answer');
  assert.equal(await page.evaluate('document.querySelector("[data-verdict=unknown] a").href'), `${ring.http(5)}/console/`);
  await page.see('[data-node=node-2][data-liveness=down]');
});
