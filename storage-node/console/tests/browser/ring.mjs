// A local ring of real nodes, which may be killed. $ANNULUS names the program `annulus`; `annulus-node` is beside it.

import { execFile, spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';

const ANNULUS = process.env.ANNULUS ?? 'annulus';

/** Below the ports that systems give out by themselves; each run has its own. */
const BASE_PORT = 12_000 + (process.pid * 10) % 18_000;

/** A write that may be tried again is tried so often, so many milliseconds apart: the machine's clock may have been set. */
const TRIES = 10, TRY_EVERY = 200;

export class Ring {
  #dir = mkdtempSync(join(tmpdir(), 'annulus-ring-'));
  #child; #options;

  constructor({ nodes = 3, zones = 1 } = {}) {
    this.#options = ['--nodes', `${nodes}`, '--zones', `${zones}`, '--data-dir', this.#dir, '--base-port', `${BASE_PORT}`];
  }

  /** Starts it; it serves from then on. */
  async start() {
    this.#child = spawn(ANNULUS, ['dev', ...this.#options], { stdio: ['ignore', 'pipe', 'inherit'] });
    await new Promise((done, fail) => {
      this.#child.on('error', fail);
      this.#child.on('exit', code => fail(new Error(`annulus dev ended with ${code}`)));
      this.#child.stdout.on('data', text => String(text).includes('ready') && done());
    });
  }

  /** The HTTP address of a node; the first is 1. */
  http(node) {
    return `http://127.0.0.1:${BASE_PORT + 100 * node + 1}`;
  }

  /** Where a node tells its metrics. */
  admin(node) {
    return `127.0.0.1:${BASE_PORT + 100 * node + 3}`;
  }

  /** Writes a key at one node, with a context or as somebody who has read nothing. Answers the new context, once `w` owners have it. */
  async put(node, key, value, context, w = 'quorum') {
    const body = JSON.stringify({ value: Buffer.from(value).toString('base64'), context });
    for (let tries = 1; ; tries++) {
      const answer = await fetch(`${this.http(node)}/kv/${key}?w=${w}`, { method: 'PUT', body, signal: AbortSignal.timeout(10_000) });
      const { context: written, error } = await answer.json();
      if (answer.ok) return written;
      if (!error.retryable || tries === TRIES) throw new Error(`${key} was not written: ${JSON.stringify(error)}`);
      await new Promise(done => setTimeout(done, TRY_EVERY));
    }
  }

  /** What a node's client has to give back with the next write of a key, so that it replaces all that is there. */
  async context(node, key) {
    const answer = await fetch(`${this.http(node)}/kv/${key}`, { signal: AbortSignal.timeout(10_000) });
    if (!answer.ok) throw new Error(`${key} was not read: ${await answer.text()}`);
    return (await answer.json()).context;
  }

  #pid(node) {
    return Number(readFileSync(join(this.#dir, `node-${node}`, 'pid'), 'utf8'));
  }

  /** Sends a node a signal; by itself it ends without a warning. */
  kill(node, signal = 'SIGKILL') {
    process.kill(this.#pid(node), signal);
  }

  /** Asks a node to end. Resolves to how many milliseconds that took. */
  async end(node) {
    const pid = this.#pid(node), began = performance.now();
    process.kill(pid, 'SIGTERM');
    for (;;) {
      try { process.kill(pid, 0); } catch { return performance.now() - began; }
      await new Promise(done => setTimeout(done, 20));
    }
  }

  /** Adds a node; its moves have begun once this is done. */
  add() {
    return promisify(execFile)(ANNULUS, ['dev', 'add', '--data-dir', this.#dir]);
  }

  /** Ends all, and removes the data. */
  async stop() {
    if (this.#child?.exitCode === null && this.#child.pid) {
      const gone = new Promise(done => this.#child.on('exit', done));
      this.#child.kill('SIGTERM');
      await gone;
    }
    rmSync(this.#dir, { recursive: true, force: true, maxRetries: 10 });
  }
}
