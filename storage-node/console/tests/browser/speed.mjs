// Measures what the pages cost where a ring is as large as it may be: `cargo xtask bench console`.

import { PAGES } from './addresses.mjs';
import { Browser } from './chromium.mjs';
import { MadeUp } from './made_up.mjs';
import { serve } from './tree.mjs';

/** Goals in milliseconds: for the first picture, and for the longest task that holds a page up. */
const FIRST_PICTURE = 1000, LONGEST_TASK = 100;
const RUNS = 3;

/** Notes when the verdict is there, and what held the page up. */
const WATCH = `globalThis.watched = { tasks: [], verdict: null };
new PerformanceObserver(list => watched.tasks.push(...list.getEntries().map(entry => entry.duration))).observe({ type: 'longtask', buffered: true });
new MutationObserver((_, all) => document.querySelector('[data-verdict]') && (watched.verdict = performance.now(), all.disconnect())).observe(document, { childList: true, subtree: true });`;

const ring = new MadeUp({ nodes: 1000, partitions: 16_384 }), served = await serve(ring.answer), browser = new Browser();
const runs = [];
let isWell = true;
for (let run = 0; run < RUNS; run++) {
  const page = await browser.open('about:blank');
  const longestTask = async () => Math.round(await page.evaluate('Math.max(...watched.tasks.splice(0), 0)'));
  await page.call('Page.addScriptToEvaluateOnNewDocument', { source: WATCH });
  await page.call('Page.navigate', { url: served.url });
  await page.see('[data-verdict]');
  await page.settle();
  const times = { 'first picture': Math.round(await page.evaluate('watched.verdict')), loading: await longestTask() };
  for (const [name, [hash, there]] of Object.entries(PAGES)) {
    await page.go(hash);
    await page.see(there);
    // A third of the nodes goes down at once, or is back.
    isWell = !isWell;
    ring.lose(isWell ? 0 : 333);
    await page.settle();
    times[name] = await longestTask();
  }
  runs.push(times);
  await page.close();
}
console.log(`ms until the first picture (goal: ${FIRST_PICTURE}), and of the longest task on each page (goal: ${LONGEST_TASK})`);
console.table(runs);
await browser.close();
await served.end();
