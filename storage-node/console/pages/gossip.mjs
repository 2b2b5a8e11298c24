// Gossip: who does this node believe to be there, and why?

import { html, useState } from '../vendor/preact-htm.mjs';
import { Command, Liveness, NodeLink, Since, link, short, useRows } from '../parts.mjs';
import { Picture } from '../picture.mjs';
import { inOrder, quorum, share } from '../ring.mjs';
import { percent, several, span } from '../words.mjs';

const RANK = { down: 0, suspect: 1, alive: 2 };

export function Gossip({ state, ring, now }) {
  const [chosen, setChosen] = useState(null);
  const names = inOrder(state.nodes).sort((a, b) => RANK[state.nodes[a].liveness] - RANK[state.nodes[b].liveness]);
  const others = names.filter(name => name !== state.asked);
  const [rows, more] = useRows(names), alive = others.filter(name => state.nodes[name].liveness === 'alive').length;
  return html`<div class="split">
    <div><h1>Gossip</h1>
      <${Picture} state=${state} ring=${ring} node=${chosen} partition=${null} accusations choose=${(_, name) => setChosen(name)}/>
      <ul class="legend" aria-label="Lines"><li class="sees">${short(state.asked)} finds alive</li><li class="suspects">suspects</li><li class="down">finds down</li><li class="accuses">others suspect</li></ul></div>
    <div>
      <p>Every second each node gossips with a few others. A node that does not answer, and that no other node reaches
        either, is a <b>suspect</b>; a suspect that does not refute that within ${span(state.down_after_ms)} or more counts as <b>down</b>.
        That changes where requests go, never who owns what.</p>
      <p><b>${state.asked}</b> sees ${alive} of ${several(others.length, 'other node')} as alive. Others may see it differently for some seconds.</p>
      <div class="scroll" role="region" aria-label="Liveness" tabindex="0"><table>
        <thead><tr><th>Node</th><th>Status</th><th>Since</th><th>Suspected by</th></tr></thead>
        <tbody>${rows.map(name => html`<${Belief} key=${name} name=${name} node=${state.nodes[name]} state=${state} now=${now} chosen=${name === chosen}/>`)}</tbody>
      </table></div>
      ${more}
      <${TryIt} state=${state} ring=${ring} others=${others}/>
    </div>
  </div>`;
}

function Belief({ name, node, state, now, chosen }) {
  const waited = node.liveness === 'suspect' && node.since_ms ? (now - node.since_ms) / state.down_after_ms : null;
  return html`<tr class=${chosen ? 'chosen' : ''} data-node=${name} data-liveness=${node.liveness}>
    <th scope="row"><${NodeLink} name=${name}/></th>
    <td><${Liveness} of=${node.liveness}/>${waited !== null && html` <progress value=${Math.min(1, waited)} max="1" aria-label=${`${percent(Math.min(1, waited))} of the time to refute`}/>`}</td>
    <td>${node.since_ms ? html`<${Since} ms=${node.since_ms} now=${now}/>` : html`<span class="dim">all the time</span>`}</td>
    <td>${name === state.asked ? html`<span class="dim">this node</span>` : (node.accusers ?? []).map(short).join(', ')}</td>
  </tr>`;
}

/** The best way to trust it. On Kubernetes a pod comes back by itself, with its disk. */
export function TryIt({ state, ring, others }) {
  const victim = others.findLast(name => state.nodes[name].liveness === 'alive');
  if (!victim || state.verdict !== 'healthy') return null;
  // With one or two copies, some keys would be gone with it.
  if (share(ring, name => name === victim, quorum) < 1) return null;
  const [namespace, cluster] = state.cluster_name?.split('/') ?? [];
  const port = Number(ring.nodes.find(({ name }) => name === victim)?.grpc?.split(':').at(-1));
  return html`<section><h2>Try it</h2>
    <p>Stop a node and watch: it becomes a suspect, then it is down, and reads and writes go on. ${cluster
      ? 'Its pod comes back by itself, with its data.'
      : 'To bring it back, end the local ring with Ctrl-C and start it again.'}</p>
    <${Command}>${cluster
      ? `kubectl delete pod ${victim} --namespace ${namespace} --force`
      : `kill -9 $(lsof -t -i tcp:${port} -s tcp:listen)`}<//>
    <p>Or play with a ring that is <a href=${link('learn', 'gossip')}>made up</a>.</p>
  </section>`;
}
