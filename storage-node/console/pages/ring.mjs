// Ring: who holds what, what moves, and where does a key live?

import { html, useEffect, useState } from '../vendor/preact-htm.mjs';
import { ask } from '../live.mjs';
import { Bar, Command, Facts, Field, Liveness, NodeLink, Since, link, useRows } from '../parts.mjs';
import { Picture } from '../picture.mjs';
import { inOrder, ownerSets } from '../ring.mjs';
import { bytes, count, endpoint, percent, several } from '../words.mjs';

/** `at`: nothing, `node NAME`, `partition NUMBER` or `key KEYSPACE KEY`. */
export function Ring({ state, ring, now, at }) {
  const [kind, first, second] = at;
  const found = useLocated(ring, kind === 'key' ? [first, second] : null);
  const node = kind === 'node' && Object.hasOwn(state.nodes, first) ? first : null;
  const asked = kind === 'partition' ? Number(first) : found?.partition;
  const partition = Number.isInteger(asked) && asked >= 0 && asked < ring.partitions ? asked : null;
  const choose = (what, name) => { location.hash = link('ring', what, String(name)); };
  return html`<div class="split">
    <div><h1>Ring</h1><${Picture} state=${state} ring=${ring} node=${node} partition=${partition} choose=${choose}/><${Legend} state=${state} node=${node}/></div>
    <div>
      <${FindKey} at=${kind === 'key' ? [first, second] : []}/>
      ${found?.error && html`<p class="problem warning" role="alert">${found.error}</p>`}
      ${partition !== null && html`<${Partition} state=${state} ring=${ring} partition=${partition} token=${found?.token}/>`}
      ${node && html`<${Node} state=${state} ring=${ring} name=${node} now=${now}/>`}
      ${partition === null && !node && html`<p>All keys are hashed onto this circle. It is cut into ${count(ring.partitions)} equal
        partitions; ${ring.replication_factor > 1 ? `${ring.replication_factor} nodes keep a replica of each, in different zones where there are enough` : 'one node keeps each'}.
        Type a key, or choose a node or a partition.</p>`}
      <${Moves} ring=${ring}/>
    </div>
  </div>
  <${Shares} state=${state} chosen=${node}/>`;
}

/** Where a key is: the node's answer, for the hash is its secret. */
function useLocated(ring, wanted) {
  const [located, setLocated] = useState(null), [keyspace, key] = wanted ?? [];
  useEffect(() => {
    if (!key) { setLocated(null); return undefined; }
    const stop = new AbortController();
    ask(`v1/ring?${new URLSearchParams({ keyspace, key })}`, stop.signal).then(
      setLocated, error => stop.signal.aborted || setLocated({ error: error.message }));
    return () => stop.abort();
  }, [keyspace, key, ring.epoch]);
  return located;
}

function FindKey({ at: [keyspace = 'kv', key = ''] }) {
  const find = event => {
    event.preventDefault();
    const { keyspace, key } = Object.fromEntries(new FormData(event.currentTarget.form ?? event.currentTarget));
    location.replace(key ? link('ring', 'key', keyspace, key) : link('ring'));
  };
  return html`<form class="find" onSubmit=${find}>
    <label>Find a key <${Field} name="key" value=${key} onInput=${find} placeholder="user:42" autocomplete="off" spellcheck="false" maxlength="256"/></label>
    <label>in <${Field} name="keyspace" value=${keyspace} onChange=${find} size="8" autocomplete="off" spellcheck="false"/></label>
  </form>`;
}

function Partition({ state, ring, partition, token }) {
  const sets = ownerSets(ring, partition), move = ring.moves.find(one => one.partition === partition);
  const says = name => {
    const { liveness } = state.nodes[name] ?? {};
    return liveness === 'down' ? 'what it misses is kept as hints' : sets.length > 1 && name === move?.to ? 'is receiving its replica' : '';
  };
  return html`<section aria-live="polite">
    <h2>Partition ${count(partition)} of ${count(ring.partitions)}</h2>
    ${token && html`<p>The key’s hash is <code>${token}</code>.</p>`}
    <ol class="owners">${[...new Set(sets.flat())].map(name => html`<li key=${name}>
      <${NodeLink} name=${name}/> <span class="dim">${state.nodes[name]?.zone}</span> <${Liveness} of=${state.nodes[name]?.liveness ?? 'alive'}/> <span class="dim">${says(name)}</span></li>`)}</ol>
    <p class="dim">Any node takes requests for it, and passes them on to these.</p>
  </section>`;
}

function Node({ state, ring, name, now }) {
  const node = state.nodes[name], member = ring.nodes.find(one => one.name === name);
  const [namespace, cluster] = state.cluster_name?.split('/') ?? [];
  // What one that is down said last is true no more.
  const { disk, requests_in_flight: requests, hint_bytes: hints } = node.liveness === 'down' ? {} : node;
  return html`<section>
    <h2>${name}</h2>
    <p><${Liveness} of=${node.liveness}/>${node.since_ms && html` <span class="dim">since <${Since} ms=${node.since_ms} now=${now}/></span>`}</p>
    <${Facts} facts=${[
      ['Zone', node.zone],
      ['Owns', `${several(node.vnodes, 'partition')} of ${count(ring.partitions)}`],
      ['Disk', disk],
      ['Requests now', requests],
      ['Keeps for others', hints === undefined ? undefined : bytes(hints)],
      ['Version', node.version],
      ['Started', node.generation && several(node.generation, 'time')],
      ['gRPC', member && html`<code>${member.grpc}</code>`],
      ['HTTP', member && html`<code>${member.http}</code>`],
    ]}/>
    <${Command}>${cluster ? `kubectl describe pod ${name} --namespace ${namespace}` : `annulus node ${name}${endpoint(state, ring)}`}<//>
  </section>`;
}

function Moves({ ring }) {
  if (ring.moves.length === 0) return null;
  const ways = new Map();
  for (const { from, to } of ring.moves) {
    const way = !to ? `away from ${from}` : from ? `${from} to ${to}` : `to ${to}`;
    ways.set(way, (ways.get(way) ?? 0) + 1);
  }
  return html`<section><h2>Moving now</h2>
    <ul>${[...ways].sort(([, a], [, b]) => b - a).slice(0, 12).map(([way, moves]) => html`<li key=${way}>${several(moves, 'partition')} ${way}</li>`)}</ul>
    <p class="dim">A few at a time, while requests go on. <code>annulus status --watch</code> says how far each is.</p>
  </section>`;
}

const Legend = ({ state, node }) => {
  const { whole, missing, lost, moving } = state.by_state;
  const kinds = [['whole', whole, 'healthy'], ['missing', missing, 'lack a replica'], ['lost', lost, 'below quorum'], ['moving', moving, 'moving'], ['held', state.nodes[node]?.vnodes, `held by ${node}`]];
  return html`<ul class="legend" aria-label="Partitions">${kinds.filter(([, some]) => some).map(([kind, some, text]) => html`<li key=${kind} class=${kind}>${count(some)} ${text}</li>`)}</ul>`;
};

/** The picture's facts once more, for those who don't see it, and for comparing. */
function Shares({ state, chosen }) {
  const all = Object.values(state.nodes), [rows, more] = useRows(inOrder(state.nodes));
  const [vnodes, capacity] = ['vnodes', 'capacity'].map(field => all.reduce((sum, node) => sum + node[field], 0));
  return html`<h2>Who owns how much</h2>
    <div class="scroll" role="region" aria-label="Shares of the nodes" tabindex="0"><table>
      <thead><tr><th>Node</th><th>Zone</th><th>Seen as</th><th class="figure">Partitions</th><th>Of its share</th></tr></thead>
      <tbody>${rows.map(name => {
        const node = state.nodes[name], part = node.vnodes / ((vnodes * node.capacity) / capacity || 1);
        return html`<tr key=${name} class=${name === chosen ? 'chosen' : ''}><th scope="row"><${NodeLink} name=${name}/></th><td>${node.zone}</td>
          <td><${Liveness} of=${node.liveness}/></td><td class="figure">${count(node.vnodes)}</td>
          <td class="share"><${Bar} share=${part / 1.25} label=${percent(part)}/> ${Math.round(part * 100)} %</td></tr>`;
      })}</tbody>
    </table></div>
    ${more}`;
}
