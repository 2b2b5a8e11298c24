// Gossip to play with: a made-up ring in this browser.

import { html, useEffect, useState } from '../../vendor/preact-htm.mjs';
import { at } from '../../ring.mjs';
import { begin, opinions, step, toggle } from '../../rumors.mjs';
import { several } from '../../words.mjs';

const NODES = 12;

export function Rumors({ state }) {
  const patience = Math.max(2, Math.round(state.down_after_ms / 1000));
  const [model, setModel] = useState(() => begin(NODES)), [runs, setRuns] = useState(true);
  useEffect(() => {
    if (!runs) return undefined;
    const tick = setInterval(() => document.hidden || setModel(before => step(before, patience)), 1000);
    return () => clearInterval(tick);
  }, [runs, patience]);
  const left = model.nodes.filter(node => node.runs).length;
  return html`<h1>How do nodes find out who is gone?</h1>
    <p>These ${NODES} nodes exist in your browser alone. Choose one to end it, and again to start it. Each second everybody talks to three others, chosen at random.</p>
    <div class="split">
      <svg class="ring" viewBox="-330 -270 660 540" role="group" aria-label="A made-up ring. The table beside it says the same.">
        ${model.nodes.map((node, index) => html`<${Member} key=${index} node=${node} index=${index} said=${opinions(model, index)} end=${() => setModel(before => toggle(before, index))}/>`)}
        <text class="title" y="-6">second ${model.round}</text><text class="dim" y="16">${left} of ${NODES} run</text>
      </svg>
      <div>
        <p><button type="button" onClick=${() => setRuns(!runs)}>${runs ? 'Pause' : 'Go on'}</button>
          ${!runs && html` <button type="button" onClick=${() => setModel(step(model, patience))}>One second</button>`}
          ${' '}<button type="button" onClick=${() => setModel(begin(NODES))}>Restart</button></p>
        ${model.nodes.some((node, index) => !node.runs || opinions(model, index).alive < left - 1) && html`<table><thead><tr><th>Node</th><th>In truth</th><th>What the others see</th></tr></thead>
          <tbody>${model.nodes.map((node, index) => {
            const { alive, suspect, down } = opinions(model, index);
            if (node.runs && !suspect && !down) return null;
            return html`<tr key=${index}><th scope="row">node ${index + 1}</th><td>${node.runs ? 'runs' : 'is gone'}</td>
              <td>${[[alive, 'alive'], [suspect, 'suspect'], [down, 'down']].filter(([some]) => some).map(([some, word]) => `${some} say ${word}`).join(', ')}</td></tr>`;
          })}</tbody></table>`}
        ${left === NODES && html`<p class="dim">Everybody runs, and everybody knows.</p>`}
        <p>A node that gets no answer gossips its suspicion, and others spread it. A suspect that runs hears of it, and refutes it; one that does not within ${several(patience, 'second')} counts
          as down, as on this cluster. The real protocol has others try first, and trusts itself less when it is slow.</p>
      </div>
    </div>`;
}

function Member({ node, index, said, end }) {
  const [x, y] = at(index / NODES, 200), worst = said.down ? 'down' : said.suspect ? 'suspect' : 'alive';
  const all = said.alive + said.suspect + said.down, know = node.runs ? said.alive : said.suspect + said.down;
  const label = `node ${index + 1}, ${node.runs ? 'runs' : 'is gone'}; ${know} of ${all} know`;
  return html`<g class=${`node ${worst} ${node.runs ? '' : 'gone'}`} role="button" tabindex="0" aria-label=${label} aria-pressed=${!node.runs}
    onClick=${end} onKeyDown=${event => (event.key === 'Enter' || event.key === ' ') && (event.preventDefault(), end())}>
    <circle cx=${x} cy=${y} r="22"/><text x=${x} y=${y + 5} text-anchor="middle">${index + 1}</text>
    ${(worst !== 'alive' || !node.runs) && html`<text class="dim" x=${x} y=${y + 40} text-anchor="middle">${know} of ${all} know</text>`}
  </g>`;
}
