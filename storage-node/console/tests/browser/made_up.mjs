// A node that exists in the tests alone, of a ring of any size: what it would say of it.

import { inOrder, states } from '../../ring.mjs';

/** What a node without worries says of itself. */
const OWN = { phase: 'ready', keys: 1_200_000_000, data_bytes: 5_240_000_000_000, disk_free_bytes: 4e12, disk_total_bytes: 10e12, unsound_vnodes: 0, compared_within_ms: 1_800_000, hints: {} };

const KEYSPACES = { keyspaces: [{ name: 'kv', conflict: 'siblings', read: 'quorum', write: 'quorum' }] };

/** Two siblings, in base64. */
const VALUES = { values: [{ value: 'WyJicmVhZCIsIm1pbGsiXQ==' }, { value: 'WyJicmVhZCIsImVnZ3MiXQ==' }], context: { vector_clock: { a: 1, b: 1 }, tag: '0a' } };

/** What these began with. */
const ANCESTORS = [{ id: 'a:0', written_ms: 0, bytes: 9, value: 'WyJicmVhZCJd' }];

/** Ten minutes with a bad one. */
const FIGURES = { every_ms: 5000, rows: Array.from({ length: 120 }, (_, at) => {
  const isBad = at > 90 && at < 103;
  return { at_ms: Date.now() - 5000 * (119 - at), requests: 45_000 + 3000 * Math.sin(at / 7), failed: isBad ? 900 : 0, p99_ms: isBad ? 42.5 : 4.2 };
}) };

/** One that everybody wants. */
const HOT_KEYS = { hot_keys: [{ keyspace: 'kv', key: 'news:today', kind: 'read', per_second: 4200, times_average: 380 }] };

/** A keyspace that the user of the browser may not read, and what a node says to that. */
const PRIVATE = 'private', REFUSAL = { error: { code: 'permission_denied', message: `user shop may not read in keyspace ${PRIVATE}`, retryable: false, outcome: 'rejected' } };

/** What owners of a key have: all, a part, and one does not say. */
const COPIES = [{ versions: [{ id: 'a:1', written_ms: 1, bytes: 16 }, { id: 'b:1', written_ms: 2, bytes: 16 }] }, { versions: [{ id: 'a:1', written_ms: 1, bytes: 16 }] }, { silent: 'it is down' }];

export class MadeUp {
  #ring; #vnodes; #viewers = new Set(); #down = 0; #began = Date.now() - 86_400_000;

  constructor({ nodes, partitions, zones = 3 }) {
    const members = Array.from({ length: nodes }, (_, index) =>
      ({ name: `orders-default-${index}`, id: `${index}`, zone: `z${1 + index % zones}`, capacity: 1, state: 'active', grpc: `10.0.0.${index}:9600`, http: `10.0.0.${index}:9601` }));
    // Far apart, so that neighbours on the ring are not alike.
    const owners = Array.from({ length: partitions }, (_, partition) => [0, 1, 2].map(copy => (partition * 7919 + copy) % nodes));
    this.#ring = { epoch: 41, fingerprint: '0', partitions, replication_factor: 3, nodes: members, owners, moves: [] };
    this.#vnodes = members.map(() => 0);
    for (const index of owners.flat()) this.#vnodes[index]++;
  }

  #isDown = name => {
    const index = Number(name.split('-').at(-1));
    return index % 3 === 1 && index < 3 * this.#down;
  };

  #state() {
    const { nodes: members, owners: _, moves: __, ...ring } = this.#ring, since = this.#began + 1000;
    const nodes = Object.fromEntries(members.map(({ name, id, zone }, index) => [name, {
      id, zone, capacity: 1, state: 'active', vnodes: this.#vnodes[index], disk: 'ok', epoch: 41, version: '0.1.0',
      generation: 1, requests_in_flight: index % 7, hint_bytes: 0, ...(this.#isDown(name) ? { liveness: 'down', since_ms: since } : { liveness: 'alive' }),
    }]));
    const by_state = { whole: 0, missing: 0, lost: 0, moving: 0 };
    for (const state of states(this.#ring, this.#isDown)) by_state[state]++;
    const [worst] = inOrder(nodes).filter(this.#isDown);
    const problems = worst ? [{ id: 'AnnulusDegraded', severity: 'warning', title: `${worst} is down`, text: 'Some partitions lack a replica.', command: `kubectl describe pod ${worst}`, since_ms: since }] : [];
    const log = worst ? [{ at_ms: since, node: worst, text: 'down' }] : [];
    return {
      asked: 'orders-default-0', cluster_name: 'shop/orders', at_ms: since, cluster_id: `made-up-${members.length}`, ...ring, by_state, nodes, problems, log,
      verdict: by_state.lost ? 'unavailable' : worst ? 'degraded' : 'healthy', down_after_ms: 8000, own: { ...OWN, started_ms: this.#began, compared_ms: Date.now() - 540_000 },
    };
  }

  /** Has so many nodes be down from now on, and tells all who look. */
  lose(nodes) {
    this.#down = nodes;
    for (const viewer of this.#viewers) this.#tell(viewer);
  }

  #tell(viewer) {
    viewer.write(`event: state\ndata: ${JSON.stringify(this.#state())}\n\n`);
  }

  /** For `serve`. */
  answer = ({ url }, response) => {
    const { pathname, searchParams } = new URL(url, 'http://node');
    if (pathname === '/v1/cluster/events') {
      this.#viewers.add(response.writeHead(200, { 'content-type': 'text/event-stream' }));
      response.on('close', () => this.#viewers.delete(response));
      this.#tell(response);
      return;
    }
    if (searchParams.get('keyspace') === PRIVATE || pathname.startsWith(`/v1/keyspaces/${PRIVATE}/`)) {
      response.writeHead(403, { 'content-type': 'application/json' }).end(JSON.stringify(REFUSAL));
      return;
    }
    const found = searchParams.has('key') ? { partition: 2, token: '0a73'.repeat(4) } : {};
    const owners = this.#ring.owners[2].map((owner, at) => ({ node: this.#ring.nodes[owner].name, ...COPIES[at] }));
    const answers = { '/v1/ring': { ...this.#ring, ...found }, '/v1/keyspaces': KEYSPACES, '/v1/copies': { partition: 2, owners, ancestors: ANCESTORS }, '/v1/hot-keys': HOT_KEYS, '/v1/figures': FIGURES };
    const said = answers[pathname] ?? VALUES;
    response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(said));
  };
}
