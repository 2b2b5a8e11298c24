// Each query of the dashboard and of the alerts is asked of a Prometheus that watches a living ring: one that is never
// answered watches nothing. $PROMETHEUS names the program.

import { after, before, test } from 'node:test';
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Ring } from '../../../storage-node/console/tests/browser/ring.mjs';

const FILES = fileURLToPath(new URL('../files/monitoring/', import.meta.url));

const NODES = 3;

/** What other programs say, which don't run here: the operator, and kube-state-metrics. */
const ELSEWHERE = /annulus_operator_|kube_/;

/** This ring is not encrypted, asks nobody who they are, and has no other site. */
const ON_OTHER_RINGS = [
  'annulus_node_certificate_ends_timestamp_seconds', 'annulus_node_client_certificate_ends_timestamp_seconds', 'annulus_node_requests_denied_total',
  'annulus_node_site_joining', 'annulus_node_site_lag_seconds', 'annulus_node_site_refused_keyspaces', 'annulus_node_site_unreached_seconds',
];

const WITHIN = { timeout: 120_000 };

const pause = time => new Promise(done => setTimeout(done, time));

const folder = mkdtempSync(join(tmpdir(), 'annulus-prometheus-'));
const ring = new Ring({ nodes: NODES });
let prometheus, address, loaded, isOver = false;

const freePort = () => new Promise(done => {
  const server = createServer().listen(0, '127.0.0.1', () => {
    const { port } = server.address();
    server.close(() => done(port));
  });
});

async function ask(path, parameters = {}) {
  const response = await fetch(`${address}/api/v1/${path}?${new URLSearchParams(parameters)}`);
  const { data, error } = await response.json();
  assert.equal(error, undefined, `${parameters.query}: ${error}`);
  return data;
}

/** Whether a query has an answer within some seconds. */
async function isAnswered(query) {
  for (let tries = 0; tries < 40; tries++) {
    if ((await ask('query', { query })).result.length > 0) return true;
    await pause(250);
  }
  return false;
}

/** Nodes as the chart's PodMonitor would have them, and the chart's rules. */
const config = () => `
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [${JSON.stringify(join(FILES, 'alerts.yaml'))}]
scrape_configs:
  - job_name: nodes
    static_configs:
${Array.from({ length: NODES }, (_, index) => `      - {targets: ['${ring.admin(index + 1)}'], labels: {namespace: shop, kvcluster: orders, pod: orders-${index}}}`).join('\n')}
`;

/** Reads and writes of all kinds until the end; those that need all owners fail while one is away. */
async function load() {
  for (let key = 0; !isOver; key++) {
    const name = `key-${key % 200}`, url = `${ring.http(1)}/kv/${name}`;
    const context = await ring.put(1 + key % 2, name, 'something');
    await (await fetch(url)).arrayBuffer();
    if (key % 4 === 0) await (await fetch(url, { method: 'DELETE', body: JSON.stringify({ context }) })).arrayBuffer();
    if (key % 50 === 0) await (await fetch(`${url}?r=all&timeout=300ms`)).arrayBuffer();
    await pause(20);
  }
}

before(async () => {
  await ring.start();
  const file = join(folder, 'prometheus.yaml'), port = await freePort();
  writeFileSync(file, config());
  address = `http://127.0.0.1:${port}`;
  const options = [`--config.file=${file}`, `--storage.tsdb.path=${folder}/data`, `--web.listen-address=127.0.0.1:${port}`, '--log.level=error'];
  prometheus = spawn(process.env.PROMETHEUS ?? 'prometheus', options, { stdio: ['ignore', 'ignore', 'inherit'] });
  prometheus.on('error', error => console.error(error.message));
  while (!isOver && !await fetch(`${address}/-/ready`).then(({ ok }) => ok, () => false)) await pause(100);
  loaded = load();
  // Its end is waited for later. Until then it is no unhandled one.
  loaded.catch(() => {});
  await pause(5000);
  ring.kill(3);
}, WITHIN);
after(async () => {
  isOver = true;
  try {
    await loaded;
  } finally {
    // Node does not end while one of its children runs.
    prometheus?.kill('SIGKILL');
    await ring.stop();
    rmSync(folder, { recursive: true, force: true, maxRetries: 10 });
  }
}, WITHIN);

test('each query of the dashboard is answered', WITHIN, async () => {
  const { panels } = JSON.parse(readFileSync(join(FILES, 'dashboard.json'), 'utf8'));
  const asked = panels.flatMap(({ title, targets = [] }) => targets.map(({ expr }) => [title, expr]));
  assert.ok(asked.length > 10);
  const values = { $namespace: 'shop', $kvcluster: 'orders', $__rate_interval: '10s' };
  const fill = query => query.replace(/\$\w+/g, name => values[name]);
  const empty = [];
  for (const [title, query] of asked) {
    if (!ELSEWHERE.test(query) && !await isAnswered(fill(query))) empty.push(`${title}: ${fill(query)}`);
  }
  assert.deepEqual(empty, []);
});

test('each alert can be worked out, and all that it looks at is there', WITHIN, async () => {
  const { groups: [{ rules }] } = await ask('rules');
  assert.ok(rules.length > 10);
  const empty = [];
  for (const { name, query, health, lastError } of rules) {
    assert.equal(health, 'ok', `${name}: ${lastError}`);
    for (const metric of new Set(query.match(/annulus_node_\w+/g))) {
      if (!ON_OTHER_RINGS.includes(metric) && !await isAnswered(metric)) empty.push(`${name}: ${metric}`);
    }
  }
  assert.deepEqual(empty, []);
});
