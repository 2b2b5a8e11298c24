// The frame of all pages: where one is, how fresh what one sees is, and the cluster's state.

import { html, render, useEffect, useRef, useState } from './vendor/preact-htm.mjs';
import { ask, watch } from './live.mjs';
import { link } from './parts.mjs';
import { clock } from './words.mjs';
import { Now } from './pages/now.mjs';
import { Ring } from './pages/ring.mjs';
import { Gossip } from './pages/gossip.mjs';
import { Data } from './pages/data.mjs';
import { Learn } from './pages/learn.mjs';

/** Pages by their name in the address. They have no prototype, in which `constructor` would be found. */
const PAGES = { __proto__: null, '': ['Now', Now], ring: ['Ring', Ring], gossip: ['Gossip', Gossip], data: ['Data', Data], learn: ['Learn', Learn] };

/** Pages that say something before the ring is founded. */
const EARLY = [Now, Learn];

/** `#/ring/node/a%2Fb` as `['ring', 'node', 'a/b']`. */
const path = () => location.hash.slice(2).split('/').map(part => {
  try { return decodeURIComponent(part); } catch { return part; }
});

/** The path in the address bar; who goes elsewhere finds the focus there. */
function usePath(main) {
  const [at, go] = useState(path());
  useEffect(() => addEventListener('hashchange', () => go(before => {
    const next = path();
    if (next[0] !== before[0]) {
      scrollTo(0, 0);
      main.current?.focus({ preventScroll: true });
    }
    return next;
  })), []);
  return at;
}

/** The placement of the epoch that the state is of. */
function useRing(state) {
  const [ring, setRing] = useState(null), epoch = state?.epoch;
  useEffect(() => {
    if (!epoch) return undefined;
    const stop = new AbortController();
    let again;
    const fetchRing = () => ask('v1/ring', stop.signal).then(
      // Behind a Service another node may answer, and know of an earlier epoch.
      found => { setRing(found); if (found.epoch < epoch) again = setTimeout(fetchRing, 1000); },
      () => { if (!stop.signal.aborted) again = setTimeout(fetchRing, 2000); });
    fetchRing();
    return () => { stop.abort(); clearTimeout(again); };
    // A forwarded port may lead to another cluster by now, and a local ring may be founded anew.
  }, [epoch, state?.cluster_id]);
  return ring;
}

/** The node's time: it goes on while nothing else happens. */
function useTime(ahead) {
  const [time, setTime] = useState(Date.now());
  useEffect(() => {
    const tick = setInterval(() => document.hidden || setTime(Date.now()), 1000);
    return () => clearInterval(tick);
  }, []);
  return time + ahead;
}

function App() {
  const main = useRef(null), at = usePath(main);
  const [{ state, ahead, error, heard, needsLogin }, setNews] = useState({ state: null, ahead: 0, error: null });
  const ring = useRing(state), now = useTime(ahead);
  useEffect(() => watch(news => setNews(before => ({ ...news, heard: news.error ? before.heard : Date.now() }))), []);
  const [title, Page] = PAGES[at[0]] ?? PAGES[''], isFounded = state?.verdict !== 'founding';
  document.title = `${title} · ${state?.cluster_name ?? 'Annulus'}`;
  return html`
    <a class="skip" href="#main" onClick=${event => { event.preventDefault(); main.current.focus(); }}>Skip to the page</a>
    <header>
      <a class="brand" href=${link('')}><img src="icon.svg" alt="" width="24" height="24"/>Annulus</a>
      <nav aria-label="Pages">${Object.entries(PAGES).map(([name, [text]]) => html`
        <a key=${name} href=${link(name)} aria-current=${name === at[0] ? 'page' : null}>${text}</a>`)}</nav>
      ${state && html`<p class="asked">${state.cluster_name && html`<b>${state.cluster_name}</b>, `}as ${state.asked} sees it
        <span class=${`pulse ${error ? 'old' : ''}`}>${error ? 'not live' : 'live'}</span></p>`}
    </header>
    ${error && state && !needsLogin && html`<div class="banner" role="status" data-stale>No news from this node: ${error}. What you see is of ${clock(heard)}; trying again.</div>`}
    <main id="main" ref=${main} tabindex="-1">
      ${!state || needsLogin || (isFounded && !ring)
        ? html`<${Waiting} error=${error} needsLogin=${needsLogin}/>`
        : isFounded || EARLY.includes(Page)
          ? html`<${Page} state=${state} ring=${ring} now=${now} at=${at.slice(1)} isStale=${Boolean(error)}/>`
          : html`<h1>${title}</h1><p>There is no ring yet: <a href=${link('')}>what it waits for</a>.</p>`}
    </main>`;
}

/** Nothing is known yet. An answer usually comes before anybody reads that. */
function Waiting({ error, needsLogin }) {
  if (needsLogin) {
    return html`<section class="verdict" role="status"><div><h1>Log in</h1><p>The node says: ${error}.</p>
      <button type="button" onClick=${() => location.reload()}>Log in</button></div></section>`;
  }
  if (error) return html`<section class="verdict" role="status"><div><h1>This node does not answer</h1><p>Why: ${error}. Trying again.</p></div></section>`;
  return html`<p class="waiting dim">Asking the node…</p>`;
}

render(html`<${App}/>`, document.getElementById('app'));
