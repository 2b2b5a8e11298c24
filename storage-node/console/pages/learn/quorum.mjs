// How many copies a read and a write ask, and what follows.

import { html, useEffect, useState } from '../../vendor/preact-htm.mjs';
import { ask } from '../../live.mjs';
import { copiesOf, promises } from '../../quorum.mjs';
import { several } from '../../words.mjs';

export function Quorum({ state }) {
  const copies = state.replication_factor ?? 3;
  const [levels, setLevels] = useState({ n: copies, w: copiesOf('quorum', copies), r: copiesOf('quorum', copies) });
  const [keyspaces, setKeyspaces] = useState([]);
  useEffect(() => { ask('v1/keyspaces').then(found => setKeyspaces(found.keyspaces), () => {}); }, []);
  const { n, w, r } = levels, { seesLatest, overlap, readsSurvive, writesSurvive } = promises(levels);
  const set = (name, value) => setLevels(before => {
    const next = { ...before, [name]: value };
    return { n: next.n, w: Math.min(next.w, next.n), r: Math.min(next.r, next.n) };
  });
  const take = ({ read, write }) => setLevels({ n: copies, w: copiesOf(write, copies), r: copiesOf(read, copies) });
  return html`<h1>How many replicas have to answer?</h1>
    <p>Each key has N replicas on different nodes. A write is acknowledged when W of them have it on disk, a read when R of them have answered.
      Each request may choose.</p>
    <div class="split">
      <div>
        <${Slider} name="n" value=${n} max=${Math.max(7, copies)} set=${set} text="replicas of each key"/>
        <${Slider} name="w" value=${w} max=${n} set=${set} text="must have a write on disk"/>
        <${Slider} name="r" value=${r} max=${n} set=${set} text="must answer a read"/>
        <p>As here: ${keyspaces.filter(keyspace => keyspace.read).map(keyspace => html`<button key=${keyspace.name} type="button" onClick=${() => take(keyspace)}>${keyspace.name}</button> `)}</p>
      </div>
      <div>
        <${Copies} n=${n} w=${w} r=${r}/>
        <section class=${`verdict ${seesLatest ? 'healthy' : 'degraded'}`} data-quorum=${seesLatest ? 'latest' : 'stale'} aria-live="polite"><div>
          <h2>${seesLatest ? 'A read sees the last acknowledged write' : 'A read may miss the last write'}</h2>
          <p>W + R = ${w + r} ${seesLatest ? '>' : '≤'} N = ${n}: ${seesLatest
            ? `every read asks at least ${several(overlap, 'replica')} that ${overlap === 1 ? 'has' : 'have'} it.`
            : 'the replicas that a read asks may be others than those that have it. It gets there soon, but not before the answer.'}</p>
          <p>Writes go on with ${several(writesSurvive, 'replica')} down, reads with ${readsSurvive}.</p>
        </div></section>
      </div>
    </div>`;
}

const Slider = ({ name, value, max, set, text }) => html`<label class="slider">
  <b>${name.toUpperCase()} = ${value}</b> ${text}
  <input type="range" name=${name} min="1" max=${max} value=${value} onInput=${event => set(name, Number(event.currentTarget.value))}/></label>`;

/** The worst case: what is written and what is read lie as far apart as they can. */
function Copies({ n, w, r }) {
  const step = 90;
  return html`<svg class="copies" viewBox=${`0 0 ${n * step} 96`} role="img" aria-label=${`${w} of ${n} replicas are written, the ${r} at the other end are read`}>
    ${Array.from({ length: n }, (_, index) => {
      const isWritten = index < w, isRead = index >= n - r, x = index * step + step / 2;
      return html`<g key=${index} class=${`${isWritten ? 'written' : ''} ${isRead ? 'read' : ''}`}>
        <circle cx=${x} cy="38" r="24"/>${isRead && html`<circle class="asked" cx=${x} cy="38" r="32"/>`}
        <text x=${x} y="88" text-anchor="middle">${[isWritten && 'written', isRead && 'read'].filter(Boolean).join(', ') || 'neither'}</text>
      </g>`;
    })}
  </svg>`;
}
