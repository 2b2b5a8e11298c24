// Now: is anything wrong, since when, and what is to be done?

import { html, useEffect, useState } from '../vendor/preact-htm.mjs';
import { lines, path } from '../lately.mjs';
import { ask } from '../live.mjs';
import { Bar, Command, Facts, Liveness, NodeLink, Since, Unbroken, link, useRows } from '../parts.mjs';
import { Band } from '../picture.mjs';
import { inOrder } from '../ring.mjs';
import { bytes, clock, count, percent, several, span } from '../words.mjs';

const RANK = { down: 0, suspect: 1, alive: 2 };

const DISKS = { ok: '', low: 'disk is filling up', full: 'disk is full', damaged: 'replicas are being repaired', hung: 'disk does not answer' };

export const Now = ({ state, ring, now, isStale }) => html`
  <${isStale ? Silent : Verdict} state=${state} ring=${ring} now=${now}/>
  ${state.problems.slice(1).map(problem => html`<${Problem} key=${problem.id} problem=${problem} now=${now}/>`)}
  ${state.verdict !== 'founding' && html`<${Partitions} state=${state} ring=${ring}/><${Lately} asked=${state.asked}/><${Arrivals} state=${state}/><${Nodes} state=${state} now=${now}/>`}
  <div class="columns">
    <div><${Own} state=${state} now=${now}/><${HotKeys} asked=${state.asked}/></div>
    <${Log} state=${state} now=${now}/>
  </div>`;

/** The first line at three in the morning, and what it means. */
export function headline(state, ring) {
  const [worst] = state.problems, most = state.replication_factor;
  // While the number of copies changes, some partitions have fewer.
  const fewest = (ring?.owners ?? []).reduce((least, row) => Math.min(least, row.length), most);
  const copies = `${fewest < most ? `${fewest} to ` : ''}${several(most, 'replica')}`;
  return {
    founding: ['The ring is being founded', `${state.asked} runs, and waits to be told who owns what. Requests are refused until then.`],
    healthy: ['All is well', `${several(Object.keys(state.nodes).length, 'node')} hold ${copies} of every key.`],
    // With a critical problem some requests may fail.
    degraded: [worst?.severity === 'critical' ? worst.title : `Serving. ${worst?.title}`, worst?.text],
    unavailable: [worst?.title, worst?.text],
  }[state.verdict];
}

/** In place of a verdict that may be out of date: where else to ask. */
function Silent({ state, ring }) {
  const others = (ring?.nodes ?? []).filter(({ name }) => name !== state.asked && state.nodes[name]?.liveness === 'alive').slice(0, 5);
  const [namespace, cluster] = state.cluster_name?.split('/') ?? [];
  return html`<section class="verdict" data-verdict="unknown"><div aria-live="polite">
    <h1>This node does not answer</h1>
    <p>How the cluster is now, ${state.asked} can’t say.${others.length > 0 && ' Ask another node:'}</p>
    ${cluster
      ? others.length > 0 && html`<${Command}>kubectl port-forward pod/${others[0].name} 9601 --namespace ${namespace}<//>`
      : html`<ul>${others.map(({ name, http }) => html`<li key=${name}><a href=${`//${http}/console/`}>${name}</a></li>`)}</ul>`}
  </div></section>`;
}

function Verdict({ state, ring, now }) {
  const [worst] = state.problems, [title, text] = headline(state, ring);
  const shown = ['degraded', 'unavailable'].includes(state.verdict) ? worst : null;
  return html`<section class=${`verdict ${state.verdict}`} data-verdict=${state.verdict}>
    ${ring && html`<${Band} state=${state} ring=${ring}/>`}
    <div>
      <div aria-live="polite" data-problem=${shown?.id}><h1><${Unbroken} text=${title}/></h1><p>${text}</p></div>
      ${shown?.since_ms && html`<p class="dim">Since <${Since} ms=${shown.since_ms} now=${now}/></p>`}
      ${shown?.command && html`<${Command}>${shown.command}<//>`}
    </div>
  </section>
  ${state.verdict === 'healthy' && worst && html`<${Problem} problem=${worst} now=${now}/>`}`;
}

const Problem = ({ problem, now }) => html`<section class=${`problem ${problem.severity}`} data-problem=${problem.id}>
  <h2>${problem.title}</h2>
  <p>${problem.text}${problem.since_ms && html` <span class="dim">Since <${Since} ms=${problem.since_ms} now=${now}/>.</span>`}</p>
  ${problem.command && html`<${Command}>${problem.command}<//>`}
</section>`;

function Partitions({ state, ring }) {
  const { whole, missing, lost, moving } = state.by_state;
  const receivers = [...new Set(ring.moves.map(move => move.to).filter(Boolean))];
  return html`<ul class="counts" aria-label="Partitions">
    <li class="whole"><b>${count(whole)}</b> healthy</li>
    <li class=${missing ? 'missing' : 'none'}><b>${count(missing)}</b> lack a replica</li>
    <li class=${lost ? 'lost' : 'none'}><b>${count(lost)}</b> below quorum</li>
    <li class=${moving ? 'moving' : 'none'}><b>${count(moving)}</b> moving${receivers.length > 0 && ` to ${receivers.slice(0, 3).join(', ')}${receivers.length > 3 ? ' …' : ''}`}</li>
  </ul>`;
}

/** So often there is a new row of figures. */
const ROW_TIME = 5000;

/** A figure of each line, and what it is. */
const FIGURES = {
  requests: [value => count(Math.round(value)), 'requests a second'],
  failed: [value => `${value ? (100 * value).toFixed(2) : 0} %`, 'failed'],
  p99: [value => `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`, 'for 99 of 100'],
};

/** What came before: ten minutes of the requests of the asked node's clients. Without any, nothing is shown. */
function Lately({ asked }) {
  const [told, setTold] = useState({ every_ms: ROW_TIME, rows: [] });
  useEffect(() => {
    const look = () => document.hidden || ask('v1/figures').then(setTold, () => {});
    look();
    const again = setInterval(look, ROW_TIME);
    return () => clearInterval(again);
  }, []);
  return told.rows?.some(row => row.requests > 0) && html`<section data-lately><h2>The last ten minutes at ${asked}</h2>
    <ul class="lately">${lines(told).map(line => {
      const [figure, what] = FIGURES[line.name];
      return html`<li key=${line.name}><svg viewBox="0 0 120 24" preserveAspectRatio="none" aria-hidden="true"><path d=${path(line)}/></svg>
        <span><b>${line.last === undefined ? '–' : figure(line.last)}</b> ${what}<br/><span class="dim">at most ${figure(line.highest)}</span></span></li>`;
    })}</ul></section>`;
}

/** How far nodes are that are given more than they had. */
function Arrivals({ state }) {
  const names = inOrder(Object.fromEntries(Object.entries(state.nodes).filter(([, node]) => node.vnodes < node.vnodes_planned)));
  const [rows, more] = useRows(names);
  if (names.length === 0) return null;
  return html`<section data-operation="moves"><h2>In progress: data moves</h2>
    <ul class="arrivals">${rows.map(name => {
      const { vnodes, vnodes_planned: all } = state.nodes[name], part = vnodes / all;
      return html`<li key=${name}><${NodeLink} name=${name}/> <progress value=${vnodes} max=${all} aria-label=${`${name}: ${percent(part)}`}/> <span>has ${count(vnodes)} of ${several(all, 'partition')}</span></li>`;
    })}</ul>${more}
    <p class="dim">A few at a time, while requests go on.</p></section>`;
}

function Nodes({ state, now }) {
  const worst = name => RANK[state.nodes[name].liveness] * 2 + (DISKS[state.nodes[name].disk] ? 0 : 1);
  const names = inOrder(state.nodes).sort((a, b) => worst(a) - worst(b));
  const [rows, more] = useRows(names), versions = new Set(names.map(name => state.nodes[name].version).filter(Boolean));
  return html`<h2>Nodes${worst(names[0]) < 5 && ', the worst first'}</h2>
    <div class="scroll" role="region" aria-label="Nodes" tabindex="0"><table>
      <thead><tr><th>Node</th><th>Seen as</th><th>Notes</th><th>Zone</th>${versions.size > 1 && html`<th>Version</th>`}
        <th class="figure">Requests now</th><th class="figure">Keeps for others</th></tr></thead>
      <tbody>${rows.map(name => {
        const node = state.nodes[name], gone = node.liveness === 'down';
        return html`<tr key=${name} data-node=${name} data-liveness=${node.liveness}>
          <th scope="row"><${NodeLink} name=${name}/></th><td><${Liveness} of=${node.liveness}/></td><td>${notes(node, state.epoch, now)}</td>
          <td>${node.zone}</td>${versions.size > 1 && html`<td>${node.version}</td>`}
          <td class="figure">${gone ? '–' : count(node.requests_in_flight)}</td><td class="figure">${gone ? '–' : bytes(node.hint_bytes)}</td></tr>`;
      })}</tbody>
    </table></div>
    ${more}`;
}

function notes(node, epoch, now) {
  const since = node.liveness !== 'alive' && node.since_ms && `for ${span(now - node.since_ms)}`.replaceAll(' ', '\u00a0');
  const behind = node.liveness === 'alive' && node.epoch > 0 && node.epoch < epoch && `is at epoch ${node.epoch}`;
  const leaves = node.state === 'draining' && 'is draining';
  return [since, DISKS[node.disk], behind, leaves].filter(Boolean).join('; ');
}

/** What the asked node says of itself, and keeps for others. */
function Own({ state, now }) {
  const { own } = state, kept = Object.entries(own.hints);
  const used = own.disk_total_bytes && 1 - own.disk_free_bytes / own.disk_total_bytes;
  return html`<section><h2>${state.asked}</h2>
    <${Facts} facts=${[
      ['Runs', `for ${span(now - own.started_ms)}`],
      ['Keys', own.keys === undefined ? undefined : count(own.keys)],
      // What is in the log alone is not counted yet.
      ['Data', own.data_bytes ? bytes(own.data_bytes) : undefined],
      ['Disk', used !== undefined && html`${percent(used)} of ${bytes(own.disk_total_bytes)} used <${Bar} share=${used} label=${`${percent(used)} used`}/>`],
      ['Replicas compared', own.compared_ms && `${now - own.compared_ms > own.compared_within_ms ? 'late: ' : ''}within ${span(now - own.compared_ms)}`],
      ['Replicas', own.unsound_vnodes > 0 ? `${own.unsound_vnodes} are being repaired` : undefined],
    ]}/>
    ${kept.map(([name, { hints, bytes: size, oldest_ms }]) => html`<p key=${name} data-kept-for=${name}>Keeps <b>${several(hints, 'write')}</b> (${bytes(size)}) for <${NodeLink} name=${name}/>, the
      oldest ${span(now - oldest_ms)} old. They are delivered when it is back.</p>`)}
  </section>`;
}

/** How often it is seen which keys are hot: nodes count for so long. */
const HOT_FOR = 10_000;

/** Keys that clients of the asked node want far more often than others. Usually there are none, and nothing is shown. */
function HotKeys({ asked }) {
  const [hot, setHot] = useState([]);
  useEffect(() => {
    const look = () => document.hidden || ask('v1/hot-keys').then(found => setHot(found.hot_keys), () => setHot([]));
    look();
    const again = setInterval(look, HOT_FOR);
    return () => clearInterval(again);
  }, []);
  return hot.length > 0 && html`<section data-hot-keys><h2>Hot keys</h2>
    <p class="dim">Clients of ${asked} want them far more often than others.</p>
    <ul>${hot.slice(0, 8).map(({ keyspace, key, kind, per_second }) => html`<li key=${`${keyspace} ${key} ${kind}`}>
      ${key === undefined ? 'a key that is no text' : html`<a href=${link('data', keyspace, key)}>${key}</a>`} in ${keyspace}:
      ${` ${count(per_second)} ${kind === 'write' ? 'writes' : 'reads'} a second`}</li>`)}</ul>
  </section>`;
}

const Log = ({ state, now }) => html`<section><h2>What changed</h2>
  ${state.log.length === 0
    ? html`<p class="dim">Nothing since ${state.asked} started.</p>`
    : html`<ol class="log">${state.log.slice(0, 12).map(({ at_ms, node, text }) => html`<li key=${`${at_ms} ${node} ${text}`}>
        <time datetime=${new Date(at_ms).toISOString()}>${clock(at_ms, now)}</time> <span>${node && html`<${NodeLink} name=${node}/> `}${text}</span></li>`)}</ol>`}
</section>`;
