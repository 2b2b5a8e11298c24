// Takes pictures of all pages, of a ring that is well and of one that is not, in each width and colour, into a folder:
// `cargo xtask pictures`.

import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PAGES } from './addresses.mjs';
import { Browser } from './chromium.mjs';
import { Ring } from './ring.mjs';
import { askNode, serve } from './tree.mjs';

const [folder = 'target/pictures', cover] = process.argv.slice(2);

/** One node by itself is a picture, too. */
const PICTURES = { ...PAGES, node: ['#/ring/node/node-3', 'path.held'] };

const ring = new Ring({ nodes: 5, zones: 5 }), browser = new Browser();
let tree;

/** Each page, in each look. */
async function takeAll(health) {
  for (const width of [1400, 360]) {
    for (const dark of [false, true]) {
      const page = await browser.open(tree.url, { width, dark });
      await page.see('[data-verdict]');
      for (const [name, [hash, there]] of Object.entries(PICTURES)) {
        await page.go(hash);
        await page.see(there);
        await page.settle();
        writeFileSync(join(folder, `${name}-${health}-${width}-${dark ? 'dark' : 'light'}.png`), await page.picture());
      }
      await page.close();
    }
  }
}

try {
  mkdirSync(folder, { recursive: true });
  await ring.start();
  const first = await ring.put(1, 'cart', '["bread"]');
  await ring.put(1, 'cart', '["bread", "milk"]', first);
  await ring.put(2, 'cart', '["bread", "eggs"]', first);
  for (let user = 0; user < 100; user++) await ring.put(1 + user % 5, `user:${user}`, JSON.stringify({ name: `user ${user}` }));
  tree = await serve(askNode(new URL(ring.http(1)).host));
  const page = await browser.open(tree.url, { width: 1280, height: 660 });
  await page.see('[data-verdict=healthy]');
  await takeAll('healthy');
  ring.kill(3);
  await page.see('tr[data-node=node-3][data-liveness=down]', 30);
  for (let user = 0; user < 100; user++) await ring.put(1 + user % 2, `user:${user}`, JSON.stringify({ name: `User ${user}` }));
  await takeAll('degraded');
  if (cover) {
    // One that the dead node has a copy of.
    for (let user = 0; !await page.evaluate('!!document.querySelector(".owners .down")'); user++) {
      await page.go(`#/ring/key/kv/user%3A${user}`);
      await page.settle();
    }
    writeFileSync(cover, await page.picture({ isWhole: false }));
  }
  console.log(`the pictures are in ${folder}`);
} finally {
  await browser.close();
  await tree?.end();
  await ring.stop();
}
