// Partitions: what is left of each, and their picture. Pure.

/** Where a node lies on a picture that begins at the top: `part` of the way round, 0 to 1. */
export const at = (part, radius) => [radius * Math.sin(2 * Math.PI * part), -radius * Math.cos(2 * Math.PI * part)];

/** The sets of owners that writes to a partition need, by name: while it moves, the old and the new ones. */
export function ownerSets(ring, partition) {
  const owners = ring.owners[partition].map(index => ring.nodes[index].name);
  const move = ring.moves.find(one => one.partition === partition);
  if (!move || !['DUAL', 'STREAM', 'VERIFY', 'READ_NEW'].includes(move.stage)) return [owners];
  const [out, into] = move.stage === 'READ_NEW' ? [move.to, move.from] : [move.from, move.to];
  const others = owners.filter(name => name !== out);
  return [owners, into ? [...others, into] : others];
}

/** What is left of a set of owners of which so many are there. */
const left = (there, all) => (there < quorum(all) ? 'lost' : there < all ? 'missing' : 'whole');

/** What is left of each partition without the nodes that `isDown` names: `lost`, `missing`, `moving` or `whole`. */
export function states(ring, isDown) {
  const moving = new Set(ring.moves.map(move => move.partition)), isThere = ring.nodes.map(node => !isDown(node.name));
  return ring.owners.map((row, partition) => {
    if (moving.has(partition)) {
      const sets = ownerSets(ring, partition).map(set => left(set.filter(name => !isDown(name)).length, set.length));
      return ['lost', 'missing'].find(state => sets.includes(state)) ?? 'moving';
    }
    return left(thereOf(row, isThere), row.length);
  });
}

/** How many of a partition's owners are there. The largest ring has 16,384 partitions: this takes no memory. */
function thereOf(row, isThere) {
  let there = 0;
  for (const index of row) if (isThere[index]) there++;
  return there;
}

/** Most of so many. */
export const quorum = copies => Math.floor(copies / 2) + 1;

/** What is drawn over what. */
const WORST = ['lost', 'missing', 'moving', 'held', 'whole'];

/** As many slices as can be told apart in a picture: each is as the worst of its partitions. */
function slices(states) {
  const size = Math.ceil(states.length / 1024);
  if (size <= 1) return states;
  return Array.from({ length: Math.ceil(states.length / size) }, (_, slice) => {
    const part = new Set(states.slice(slice * size, (slice + 1) * size));
    return WORST.find(state => part.has(state)) ?? null;
  });
}

/** One SVG path for each state, whatever the number of partitions: neighbours that are alike are one arc. `null` draws nothing. */
export function arcs(partitions, radius) {
  const paths = {}, states = slices(partitions), count = states.length;
  const place = part => at(part, radius).map(length => length.toFixed(1)).join(' ');
  for (let from = 0; from < count;) {
    let to = from + 1;
    while (to < count && states[to] === states[from]) to++;
    if (states[from] !== null) {
      const along = part => `A${radius} ${radius} 0 0 1 ${place(part / count)}`;
      // Long ones in halves: an arc that ends where it begins is none.
      const half = 2 * (to - from) > count ? along((from + to) / 2) : '';
      (paths[states[from]] ??= []).push(`M${place(from / count)}${half}${along(to)}`);
    }
    from = to;
  }
  return Object.fromEntries(Object.entries(paths).map(([state, parts]) => [state, parts.join('')]));
}

/** The partition under a point of the picture; `null`: the point is in the middle of it. */
export function partitionAt(x, y, partitions) {
  if (!x && !y) return null;
  const turn = Math.atan2(x, -y) / (2 * Math.PI);
  return Math.floor((turn < 0 ? turn + 1 : turn) * partitions) % partitions;
}

/** A text that sorts as people count: `node-2` before `node-10`. */
const ordinal = text => text.replace(/\d+/g, digits => digits.padStart(12, '0'));

/** Nodes in the order of the picture: those of a zone stand together. */
export function inOrder(nodes) {
  const places = Object.entries(nodes).map(([name, { zone }]) => [`${ordinal(zone)}\0${ordinal(name)}`, name]);
  return places.sort(([a], [b]) => (a < b ? -1 : 1)).map(([, name]) => name);
}

/** How much of all keys can be read or written while some nodes are away, if `needed` says how many of so many copies it takes. */
export function share(ring, isDown, needed) {
  const moving = new Set(ring.moves.map(move => move.partition)), isThere = ring.nodes.map(node => !isDown(node.name));
  const served = ring.owners.filter((row, partition) => {
    if (moving.has(partition)) return ownerSets(ring, partition).every(set => set.filter(name => !isDown(name)).length >= needed(set.length));
    return thereOf(row, isThere) >= needed(row.length);
  });
  return served.length / ring.owners.length;
}
