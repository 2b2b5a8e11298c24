// The ring as a picture. Beside it there is always a table that says the same.

import { html, useMemo } from './vendor/preact-htm.mjs';
import { short } from './parts.mjs';
import { arcs, at, inOrder, ownerSets, partitionAt, states } from './ring.mjs';
import { count } from './words.mjs';

/** Of larger rings only the nodes are shown that are unwell or chosen, and the zones. */
const NAMED = 32;

const HEALTH = 186, HELD = 166, NODES = 234;

/** The band of partitions alone: how much of the ring is whole. */
export function Band({ state, ring }) {
  const down = downOf(state);
  const paths = useMemo(() => arcs(states(ring, name => down.has(name)), 40), [ring, [...down].join()]);
  return html`<svg class="band" viewBox="-48 -48 96 96" aria-hidden="true">${Object.entries(paths).map(([kind, d]) =>
    html`<path key=${kind} d=${d} class=${`partitions ${kind}`}/>`)}</svg>`;
}

/**
 * Partitions in a circle, nodes around it. `node` and `partition` are chosen, or null; `choose` is told `('node', name)` or
 * `('partition', number)`. `accusations`: in place of the partitions it is drawn whom
 * the asked node sees, and who accuses whom.
 */
export function Picture({ state, ring, node, partition, choose, accusations }) {
  const down = downOf(state), signature = [...down].join();
  const health = useMemo(() => arcs(states(ring, name => down.has(name)), HEALTH), [ring, signature]);
  const held = useMemo(() => {
    const index = ring.nodes.findIndex(one => one.name === node);
    return arcs(ring.owners.map(row => (row.includes(index) ? 'held' : null)), HELD).held;
  }, [ring, node]);
  const names = inOrder(state.nodes), total = names.length;
  const places = new Map(names.map((name, index) => [name, at(index / total, NODES)]));
  const owners = partition === null ? [] : [...new Set(ownerSets(ring, partition).flat())];
  const shown = names.filter(name =>
    total <= NAMED || name === node || (accusations && name === state.asked) || owners.includes(name) || state.nodes[name].liveness !== 'alive').slice(0, 48);
  const labelled = total <= NAMED ? shown : apart(shown, places, name => name === node || owners.includes(name));
  const click = event => {
    const point = new DOMPoint(event.clientX, event.clientY).matrixTransform(event.currentTarget.getScreenCTM().inverse());
    const found = partitionAt(point.x, point.y, ring.partitions);
    if (found !== null) choose('partition', found);
  };
  return html`<svg class="ring" viewBox="-330 -290 660 580" role="group" aria-label="The ring. The tables on this page say the same.">
    ${!accusations && html`<g class="clickable" onClick=${click}><circle class="target" r=${HEALTH}/>${Object.entries(health).map(([kind, d]) =>
      html`<path key=${kind} d=${d} class=${`partitions ${kind}`} data-partitions=${kind}/>`)}
      ${ring.partitions <= 512 && html`<circle class="cuts" r=${HEALTH} pathLength=${ring.partitions} transform="rotate(-90)"/>`}</g>`}
    ${!accusations && held && html`<path d=${held} class="held"/>`}
    ${partition !== null && html`<${Owned} ring=${ring} partition=${partition} owners=${owners} places=${places}/>`}
    ${accusations && places.has(state.asked) && shown.filter(name => name !== state.asked).map(name =>
      html`<line key=${name} class=${`sees ${state.nodes[name].liveness}`} ...${ends(places.get(state.asked), places.get(name), 16)}/>`)}
    ${accusations && names.flatMap(name => (state.nodes[name].accusers ?? []).filter(by => places.has(by) && by !== state.asked).map(by =>
      html`<line key=${`${by} ${name}`} class="accuses" ...${ends(places.get(by), places.get(name), 16)}/>`))}
    ${total > NAMED && html`<${Zones} names=${names} nodes=${state.nodes}/>`}
    ${shown.map(name => html`<${Place} key=${name} name=${name} seen=${state.nodes[name]} at=${places.get(name)} small=${total > 16} named=${labelled.includes(name)}
      chosen=${name === node || owners.includes(name)} choose=${choose}/>`)}
    ${!accusations && html`<text class="title" y="-6">epoch ${ring.epoch}</text>
      <text class="dim" y="16">${count(ring.partitions)} partitions × ${ring.replication_factor}</text>`}
  </svg>`;
}

const downOf = state => new Set(Object.keys(state.nodes).filter(name => state.nodes[name].liveness === 'down'));

/** Those whose names find room beside the picture: the chosen ones, and of others as many as do not cover each other. */
function apart(names, places, isChosen) {
  const last = [-Infinity, -Infinity];
  return [...names].sort((a, b) => places.get(a)[1] - places.get(b)[1]).filter(name => {
    const [x, y] = places.get(name), side = x < 0 ? 0 : 1;
    if (!isChosen(name) && y - last[side] < 18) return false;
    last[side] = y;
    return true;
  });
}

function Place({ name, seen, at: [x, y], small, named, chosen, choose }) {
  const side = Math.abs(x) < (small ? 1 : 60) ? 'middle' : x > 0 ? 'start' : 'end';
  const [dx, dy] = side === 'middle' ? [0, y > 0 ? 32 : small ? -20 : -36] : [x > 0 ? 20 : -20, small ? 5 : -3];
  const pick = () => choose('node', name);
  return html`<g class=${`node ${seen.liveness} ${chosen ? 'chosen' : ''}`} data-node=${name} data-liveness=${seen.liveness}
    role="button" tabindex="0" aria-label=${`${name} ${seen.zone}, ${seen.liveness}`} aria-pressed=${chosen} onClick=${pick}
    onKeyDown=${event => (event.key === 'Enter' || event.key === ' ') && (event.preventDefault(), pick())}>
    <circle cx=${x} cy=${y} r=${small ? 8 : 12}/>
    ${seen.liveness === 'down' && html`<path class="cross" d=${`M${x - 4} ${y - 4}l8 8m0 -8l-8 8`}/>`}
    ${named && html`<text aria-hidden="true" x=${x + dx} y=${y + dy} text-anchor=${side}>${short(name)}${!small && html`<tspan font-size="0"> </tspan><tspan class="dim" x=${x + dx} dy="1.25em">${seen.zone}</tspan>`}</text>`}
  </g>`;
}

/** An arc for the nodes of each zone, with their number: there is no room for their names. */
function Zones({ names, nodes }) {
  const zones = names.map(name => nodes[name].zone), total = names.length;
  return [...new Set(zones)].map(zone => {
    const from = (zones.indexOf(zone) - 0.35) / total, to = (zones.lastIndexOf(zone) + 0.35) / total;
    const [start, half, end] = [from, (from + to) / 2, to].map(part => at(part, NODES)), [x, y] = at((from + to) / 2, 120);
    return html`<g key=${zone} class="zone">
      <path d=${`M${start}A${NODES} ${NODES} 0 0 1 ${half}A${NODES} ${NODES} 0 0 1 ${end}`}/>
      <text x=${x} y=${y + 4} text-anchor="middle">${zone}: ${zones.filter(one => one === zone).length}</text>
    </g>`;
  });
}

/** The chosen partition, and lines to those that have a copy. */
function Owned({ ring, partition, owners, places }) {
  const middle = (partition + 0.5) / ring.partitions;
  const half = Math.max(0.5 / ring.partitions, 0.004);
  const [from, to] = [at(middle - half, HEALTH), at(middle + half, HEALTH)];
  return html`<g class="owned">
    ${owners.filter(name => places.has(name)).map(name => html`<line key=${name} ...${ends(at(middle, HEALTH - 14), places.get(name), 14)}/>`)}
    <path d=${`M${from}A${HEALTH} ${HEALTH} 0 0 1 ${to}`}/>
  </g>`;
}

/** A line between two points that ends so long before the second. */
function ends([x1, y1], [x2, y2], before) {
  const length = Math.hypot(x2 - x1, y2 - y1) || 1, part = (length - before) / length;
  return { x1, y1, x2: x1 + (x2 - x1) * part, y2: y1 + (y2 - y1) * part };
}
