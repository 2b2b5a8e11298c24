// What is left of this ring when some of its nodes are away: the answer to "may I drain this zone?".

import { html, useState } from '../../vendor/preact-htm.mjs';
import { Bar } from '../../parts.mjs';
import { inOrder, quorum, share } from '../../ring.mjs';
import { percent, several } from '../../words.mjs';

const LEVELS = [['one', () => 1], ['quorum', quorum], ['all', copies => copies]];

export function Away({ state, ring }) {
  const names = inOrder(state.nodes), zones = [...new Set(names.map(name => state.nodes[name].zone))];
  // Nodes for which nothing is chosen are away while they are down.
  const [chosen, setChosen] = useState(new Map()), isDown = name => state.nodes[name].liveness === 'down';
  const away = new Set(names.filter(name => chosen.get(name) ?? isDown(name)));
  const toggle = some => setChosen(before => {
    const next = new Map(before), areGone = some.every(name => away.has(name));
    some.forEach(name => (areGone && !isDown(name) ? next.delete(name) : next.set(name, !areGone)));
    return next;
  });
  const left = LEVELS.map(([level, needed]) => [level, share(ring, name => away.has(name), needed)]);
  const cut = LEVELS.map(([level, needed]) => [level, share(ring, name => !away.has(name), needed)]);
  const [, [, atQuorum]] = left;
  return html`<h1>What if these nodes fail?</h1>
    <p>Simulate the failure of nodes or whole zones. Nothing happens to them.</p>
    <div class="split">
      <div>${zones.map(zone => {
        const members = names.filter(name => state.nodes[name].zone === zone), gone = members.filter(name => away.has(name)).length;
        return html`<fieldset key=${zone}><legend><label><input type="checkbox" checked=${gone === members.length} indeterminate=${gone > 0 && gone < members.length} onChange=${() => toggle(members)}/> ${zone}</label></legend>
          ${members.slice(0, 40).map(name => html`<label key=${name} class="choice"><input type="checkbox" checked=${away.has(name)} onChange=${() => toggle([name])}/> ${name}</label>`)}
          ${members.length > 40 && html`<span class="dim">and ${members.length - 40} more</span>`}</fieldset>`;
      })}</div>
      <div>
        <section class=${`verdict ${atQuorum === 1 ? (away.size ? 'degraded' : 'healthy') : 'unavailable'}`} aria-live="polite"><div>
          <h2>${away.size === 0 ? 'All are up' : atQuorum === 1 ? 'All keys stay available' : `${percent(1 - atQuorum)} of the keys would be unavailable`}</h2>
          <p>${away.size === 0 ? 'Choose the nodes that fail.' : atQuorum === 1
            ? `Without ${several(away.size, 'node')} every key can be read and written at quorum. The writes that they miss are kept as hints for three hours.`
            : 'Too few of their replicas would be left to read or write them at quorum. They are not lost: they are back with the nodes.'}</p>
        </div></section>
        <${Side} title=${`The ${several(names.length - away.size, 'node')} that ${names.length - away.size === 1 ? 'is' : 'are'} left`} shares=${left}/>
        ${away.size > 0 && html`<${Side} title="If they still run, and are only cut off: their side" shares=${cut}/>
          <p>When a network falls apart, a store can refuse requests on one side, or let both sides go on and merge afterwards. Here each request chooses:
            at <b>quorum</b> no key is served on both sides, so nothing has to be merged. At <b>one</b> both go on, and what they write at the same time
            is kept side by side.</p>`}
      </div>
    </div>`;
}

const Side = ({ title, shares }) => html`<table class="levels"><caption>${title}</caption>
  <thead><tr><th>Consistency level</th><th colspan="2">Keys that can be read and written</th></tr></thead>
  <tbody>${shares.map(([level, part]) => html`<tr key=${level}><th scope="row">${level}</th><td class="figure">${percent(part)}</td><td class="share"><${Bar} share=${part} label=${percent(part)} kind=${part === 1 ? 'whole' : part > 0 ? 'missing' : 'lost'}/></td></tr>`)}</tbody>
</table>`;
