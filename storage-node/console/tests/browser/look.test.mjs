// The pages of rings that are made up: whether everybody can use them, and what they cost where a ring is as large as it
// may be. $AXE names the file of axe-core, which knows the rules of accessibility (WCAG 2.2, A and AA).

import { after, before, test } from 'node:test';
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { PAGES } from './addresses.mjs';
import { Browser } from './chromium.mjs';
import { MadeUp } from './made_up.mjs';
import { serve } from './tree.mjs';

const WITHIN = { timeout: 120_000 };

const TAGS = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa'];

const browser = new Browser(), rings = [];

/** The address of a made-up ring's console. */
async function open(ring) {
  const served = await serve(ring.answer);
  rings.push(served);
  return served.url;
}

let small, url;
before(async () => {
  small = new MadeUp({ nodes: 5, partitions: 64 });
  url = await open(small);
}, WITHIN);
after(() => browser.close().finally(() => Promise.all(rings.map(ring => ring.end()))), WITHIN);

const axe = process.env.AXE;
test('everybody can use all pages, whatever their colours and their width', { ...WITHIN, skip: !axe && '$AXE is not set' }, async () => {
  const rules = readFileSync(axe, 'utf8'), found = [];
  small.lose(1);
  for (const [width, dark] of [[1400, false], [1400, true], [360, false], [360, true]]) {
    const page = await browser.open(url, { width, dark });
    await page.see('[data-verdict=degraded]');
    await page.evaluate(`${rules};void 0`);
    for (const [name, [hash, there]] of Object.entries(PAGES)) {
      await page.go(hash);
      await page.see(there);
      await page.settle();
      const { violations, isWide } = await page.evaluate(`axe.run({ runOnly: ${JSON.stringify(TAGS)} }).then(({ violations }) => ({
        violations: violations.map(({ help, nodes: [{ html, any }] }) => help + ': ' + html.slice(0, 200) + ' ' + (any[0]?.message ?? '')),
        isWide: document.documentElement.scrollWidth > innerWidth }))`);
      found.push(...violations.map(one => `${name}, ${width} px${dark ? ', dark' : ''}: ${one}`), ...(isWide ? [`${name} is wider than ${width} px`] : []));
    }
    found.push(...page.complaints);
    await page.close();
  }
  small.lose(0);
  assert.deepEqual(found, []);
});

test('the quorum is found by keyboard alone', WITHIN, async () => {
  const page = await browser.open(`${url}console/#/learn`);
  await page.see('[data-quorum=latest]');
  const isOutlined = 'getComputedStyle(document.activeElement).outlineStyle !== "none"';
  for (const name of ['w', 'r']) {
    for (let steps = 0; await page.evaluate('document.activeElement.name') !== name; steps++) {
      assert.ok(steps < 40, `the slider ${name} is never reached`);
      await page.press('Tab');
      assert.ok(await page.evaluate(isOutlined), `who is at ${await page.evaluate('document.activeElement.outerHTML')} does not see it`);
    }
    await page.press('ArrowLeft');
  }
  assert.match(await page.see('[data-quorum=stale]'), /W \+ R = 2/);
  await page.close();
});

test('whether nodes may go away counts those that go down meanwhile', WITHIN, async () => {
  const ring = new MadeUp({ nodes: 5, partitions: 64 }), page = await browser.open(`${await open(ring)}console/#/learn/away`);
  await page.see('.choice input');
  await page.evaluate('document.querySelector(".choice input").click()');
  assert.match(await page.see('.verdict.degraded h2'), /^All keys stay available/);
  ring.lose(1);
  assert.match(await page.see('.verdict.unavailable h2'), /of the keys would be unavailable$/);
  ring.lose(0);
  assert.match(await page.see('.verdict.degraded p'), /^Without 1 node /);
  await page.close();
});

test('a hot key is named, and leads to what is stored there', WITHIN, async () => {
  const page = await browser.open(url);
  assert.match(await page.see('[data-hot-keys] li'), /news:today in kv:\s+4,200 reads a second/);
  await page.evaluate('document.querySelector("[data-hot-keys] li a").click()');
  await page.see('[data-sibling]');
  assert.equal(await page.evaluate('location.hash'), '#/data/kv/news%3Atoday');
  await page.close();
});

test('another cluster at the same address is shown with its own ring, also in the same epoch', WITHIN, async () => {
  let ring = new MadeUp({ nodes: 5, partitions: 64 }), stream;
  const answer = (asked, response) => {
    if (asked.url.endsWith('/events')) stream = response;
    ring.answer(asked, response);
  };
  const page = await browser.open(`${await open({ answer })}console/#/ring`);
  await page.see('.cuts[pathLength="64"]');
  ring = new MadeUp({ nodes: 3, partitions: 128 });
  stream.end();
  await page.see('.cuts[pathLength="128"]');
  await page.close();
});

test('who may not read a key is told so, and nothing of its copies', WITHIN, async () => {
  const page = await browser.open(`${url}console/#/data/private/cart`);
  assert.equal(await page.see('.problem.warning'), 'user shop may not read in keyspace private');
  await page.settle();
  assert.equal(await page.evaluate('document.querySelectorAll("[data-sibling], [data-replica]").length'), 0);
  await page.go('#/data/kv/cart');
  await page.see('[data-replica][data-copy=same]');
  assert.deepEqual(page.complaints, []);
  await page.close();
});

test('all pages show a thousand nodes, also when a third of them goes down and comes back', WITHIN, async () => {
  const ring = new MadeUp({ nodes: 1000, partitions: 16_384 }), page = await browser.open(await open(ring));
  await page.see('[data-verdict]');
  for (const [at, [hash, there]] of Object.values(PAGES).entries()) {
    await page.go(hash);
    ring.lose(at % 2 ? 0 : 333);
    await page.settle();
    await page.see(there);
  }
  assert.deepEqual(page.complaints, []);
  await page.close();
});

test('more keys are those of the listing that is shown, whatever is typed since', WITHIN, async () => {
  const answer = (asked, response) => {
    const { pathname, searchParams: query } = new URL(asked.url, 'http://node'), prefix = query.get('prefix') ?? '';
    if (!pathname.endsWith('/keys')) return small.answer(asked, response);
    return response.end(JSON.stringify(query.has('after') ? { keys: [`${prefix}2`] } : { keys: [`${prefix}1`], next: 'token:1' }));
  };
  const page = await browser.open(`${await open({ answer })}console/#/data`), form = 'section form.find';
  const type = async text => {
    await page.evaluate(`document.querySelector('${form} input').focus()`);
    await page.call('Input.insertText', { text });
  };
  await page.see(form);
  await type('user:');
  await page.evaluate(`document.querySelector('${form} button').click()`);
  await page.see('.keys + button');
  await type('x');
  await page.evaluate('document.querySelector(".keys + button").click()');
  assert.equal(await page.see('.keys li + li'), 'user:2');
  await page.close();
});

test('the command that merges values replaces only those that are shown', WITHIN, async () => {
  const page = await browser.open(`${url}console/#/data/kv/cart`);
  assert.equal(await page.see('[data-sibling] ~ .command code'), `annulus put cart MERGED --keyspace kv --context '{"vector_clock":{"a":1,"b":1},"tag":"0a"}'`);
  await page.close();
});

test('the command for a key that was not found replaces nothing', WITHIN, async () => {
  const keyspaces = ['siblings', 'strong', 'lww'].map(conflict => ({ name: conflict, conflict, read: 'one', write: 'one' }));
  const answer = (asked, response) => {
    if (asked.url === '/v1/keyspaces') return response.end(JSON.stringify({ keyspaces }));
    return asked.url.endsWith('/kv/cart') ? response.writeHead(404).end() : small.answer(asked, response);
  };
  const address = await open({ answer }), offered = [];
  for (const { name } of keyspaces) {
    const page = await browser.open(`${address}console/#/data/${name}/cart`);
    await page.see('h1 + form.find + p.dim');
    assert.match(await page.see('[aria-live] p'), /no such key/);
    offered.push(await page.evaluate('document.querySelector(".command code")?.textContent'));
    await page.close();
  }
  assert.deepEqual(offered, ['annulus put cart hello --keyspace siblings --blind', 'annulus put cart hello --keyspace strong --if-absent', undefined]);
});

test('what is being typed stays while the page is drawn anew', WITHIN, async () => {
  const ring = new MadeUp({ nodes: 5, partitions: 64 }), address = await open(ring), kept = [];
  for (const [hash, field] of [['#/data', 'input[name=key]'], ['#/ring', 'input[name=keyspace]']]) {
    const page = await browser.open(`${address}console/${hash}`), input = `document.querySelector('${field}')`;
    await page.see(field);
    await page.evaluate(`${input}.focus(), ${input}.select()`);
    await page.call('Input.insertText', { text: 'orders' });
    ring.lose(1);
    await page.settle();
    kept.push(await page.evaluate(`${input}.value`));
    await page.close();
  }
  assert.deepEqual(kept, ['orders', 'orders']);
});

test('a key is typed whole although the address lags behind it, and can be taken away', WITHIN, async () => {
  for (const hash of ['#/ring/key/kv/a', '#/learn/write/a']) {
    const page = await browser.open(`${url}console/${hash}`), input = 'document.querySelector("form.find input")';
    await page.see('form.find input');
    const type = text => page.evaluate(`${input}.value = '${text}', ${input}.dispatchEvent(new Event('input'))`);
    for (const text of ['ab', 'abc']) await type(text);
    await page.go(`${hash}b`);
    await page.settle();
    assert.equal(await page.evaluate(`${input}.value`), 'abc', hash);
    await type('');
    await page.settle();
    assert.equal(await page.evaluate(`${input}.value`), '', hash);
    await page.close();
  }
});

test('the key that is shown is read again, and its versions can be told apart', WITHIN, async () => {
  let reads = 0;
  const answer = (asked, response) => (asked.url.endsWith('/kv/cart') && ++reads > 1 ? response.writeHead(404).end() : small.answer(asked, response));
  const page = await browser.open(`${await open({ answer })}console/#/data/kv/cart`);
  await page.see('[data-sibling]');
  assert.match(await page.see('[data-copy=same]'), /16 B of .* \(version a:1\), 16 B of .* \(version b:1\)/);
  await page.evaluate('document.querySelector("form.find").requestSubmit()');
  await page.see('main:not(:has([data-sibling]))');
  await page.close();
});

test('a write that too few owners can take is shown as refused', WITHIN, async () => {
  const ring = new MadeUp({ nodes: 5, partitions: 64 });
  const answer = (asked, response) => (asked.url.includes('key=') ? response.end('{"partition": 1, "token": "0"}') : ring.answer(asked, response));
  const page = await browser.open(`${await open({ answer })}console/#/learn/write`);
  await page.see('.steps:not(:has([data-refused]))');
  ring.lose(2);
  assert.match(await page.see('[data-refused]'), /2 of 3 owners must take it, and only 1 can/);
  await page.close();
});

test('who has not logged in is asked to', WITHIN, async () => {
  const refusal = JSON.stringify({ error: { code: 'unauthenticated', message: 'the password is wrong' } });
  const page = await browser.open(await open({ answer: (_, response) => response.writeHead(401).end(refusal) }));
  assert.equal(await page.see('h1'), 'Log in');
  await page.close();
});

test('of a value with a type nothing is left out or rounded in silence', WITHIN, async () => {
  const said = '{"type":"map","value":{"id":9007199254740993},"value_base64":{"Yg==":"/w=="}}';
  const answer = (asked, response) => (asked.url.includes('/types/') ? response.end(said) : small.answer(asked, response));
  const page = await browser.open(`${await open({ answer })}console/#/data/types/session`);
  const shown = await page.see('figure.value');
  assert.match(shown, /"Yg==": "\/w=="/);
  assert.match(shown, /rounded/);
  await page.close();
});
