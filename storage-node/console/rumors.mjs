// A made-up ring whose nodes gossip, to play with. Pure: a model of the real protocol, with its rules and without its care.

const ALIVE = 0, SUSPECT = 1, DOWN = 2;

/** To how many others each node talks in a round. */
const FANOUT = 3;

/** So many nodes, all of which run and believe that of each other. */
export const begin = count => ({
  round: 0,
  nodes: Array.from({ length: count }, () => ({ runs: true, life: 1, beliefs: Array.from({ length: count }, () => ({ life: 1, state: ALIVE, since: 0 })) })),
});

/** What somebody believes, joined with what it is told: a later life outranks an earlier one, and within a life the worse word. */
const join = (held, told, round) =>
  (told.life > held.life || (told.life === held.life && told.state > held.state) ? { ...told, since: round } : held);

/** A node ends, or starts again: with a new life, of which nobody knows yet. */
export function toggle(model, index) {
  const nodes = model.nodes.map((node, at) => {
    if (at !== index) return node;
    const life = node.runs ? node.life : node.life + 1;
    const beliefs = node.beliefs.map((belief, about) => (about === at ? { life, state: ALIVE, since: model.round } : belief));
    return { runs: !node.runs, life, beliefs };
  });
  return { ...model, nodes };
}

/** A round: a second of the real thing. `patience`: rounds that a suspect has; `random`: from 0 to 1. */
export function step(model, patience, random = Math.random) {
  const round = model.round + 1, nodes = model.nodes.map(node => ({ ...node, beliefs: [...node.beliefs] }));
  const tell = (from, to) => {
    nodes[to].beliefs = nodes[to].beliefs.map((held, about) => join(held, nodes[from].beliefs[about], round));
    // Who hears that it is suspect contradicts.
    const own = nodes[to].beliefs[to];
    if (own.state !== ALIVE) {
      nodes[to].life = own.life + 1;
      nodes[to].beliefs[to] = { life: nodes[to].life, state: ALIVE, since: round };
    }
  };
  nodes.forEach((node, from) => {
    if (!node.runs) return;
    const others = nodes.map((_, index) => index).filter(index => index !== from && node.beliefs[index].state !== DOWN);
    // A node that was down may be back: somebody has to knock.
    const gone = nodes.map((_, index) => index).filter(index => node.beliefs[index].state === DOWN);
    const targets = Array.from({ length: Math.min(FANOUT, others.length) }, () => others.splice(Math.floor(random() * others.length), 1)[0]);
    if (gone.length && round % 4 === 0) targets.push(gone[Math.floor(random() * gone.length)]);
    for (const to of targets) {
      if (nodes[to].runs) {
        tell(from, to);
        tell(to, from);
      } else {
        node.beliefs[to] = join(node.beliefs[to], { life: node.beliefs[to].life, state: SUSPECT }, round);
      }
    }
    node.beliefs = node.beliefs.map(belief =>
      (belief.state === SUSPECT && round - belief.since >= patience ? { ...belief, state: DOWN, since: round } : belief));
  });
  return { round, nodes };
}

/** What those that run believe of a node: how many believe each. */
export function opinions(model, about) {
  const counts = { alive: 0, suspect: 0, down: 0 };
  model.nodes.forEach((node, index) => {
    if (node.runs && index !== about) counts[['alive', 'suspect', 'down'][node.beliefs[about].state]]++;
  });
  return counts;
}
