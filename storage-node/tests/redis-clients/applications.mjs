// Runs usual applications of ioredis on a ring whose nodes are killed meanwhile, and fails if a promise is broken.
//
// $NODES has the addresses of the nodes, $CLUSTER_NODES those for cluster clients, separated by commas; $SECONDS says how
// long the applications run, and $IOREDIS where the library is.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { createRequire } from 'node:module';
import { setTimeout as pause } from 'node:timers/promises';

const { Redis, Cluster } = createRequire(import.meta.url)(process.env.IOREDIS);
const run = randomUUID().slice(0, 8);
const end = performance.now() + 1_000 * process.env.SECONDS;
const runs = () => performance.now() < end;
const addresses = name => process.env[name].split(',').map(address => {
  const [host, port] = address.split(':');
  return { host, port: Number(port) };
});

const cluster = new Cluster(addresses('CLUSTER_NODES'), { redisOptions: { connectTimeout: 2_000 } });
// Without retries in the library: it would repeat an INCR whose answer was lost.
const once = { maxRetriesPerRequest: 0, autoResendUnfulfilledCommands: false, connectTimeout: 2_000, retryStrategy: () => 200 };
const nodes = addresses('NODES').map(address => new Redis({ ...address, ...once }));
const agreeing = addresses('NODES').map(address => new Redis({ ...address, ...once, db: 1 }));
for (const client of [cluster, ...nodes, ...agreeing]) client.on('error', () => {}); // each command reports its own

/** Makes a change that may be made twice, until it succeeds, for half a minute. */
async function untilDone(change) {
  for (const patience = performance.now() + 30_000; ;) {
    try {
      return await change();
    } catch (error) {
      if (error instanceof assert.AssertionError || performance.now() > patience) throw error;
      await pause(50);
    }
  }
}

/** Reads each session as it was written last: a read sees every write that was answered before. */
async function sessions(user) {
  const key = `{session:${run}:${user}}`;
  for (let page = 1; ; page++) {
    const session = { user: `${user}`, pages: `${page}` };
    const visit = () => cluster.multi().hset(key, session).expire(key, 600).exec();
    for (const [error] of await untilDone(visit)) assert.equal(error, null);
    assert.deepEqual({ ...await untilDone(() => cluster.hgetall(key)) }, session);
    if (!runs()) return page;
  }
}

async function counter() {
  const key = `visits:${run}`;
  let answered = 0, unknown = 0;
  const count = async node => {
    while (runs()) {
      try {
        await node.incr(key);
        answered++;
      } catch (error) {
        if (!/^(TRYAGAIN|LOADING|CLUSTERDOWN|ERR not executed)/.test(error.message)) unknown++;
        await pause(50);
      }
    }
  };
  await Promise.all([...nodes, ...nodes].map(count));
  const value = Number(await untilDone(() => cluster.get(key)));
  assert(answered <= value && value <= answered + unknown, `${value} after ${answered} additions and ${unknown} unknown ones`);
  return answered;
}

/** Passes jobs through a list with blocking pops. Each job that was accepted reaches a worker. */
async function queue() {
  const [todo, doing] = [`{jobs:${run}}todo`, `{jobs:${run}}doing`];
  const accepted = new Set(), done = new Set();
  let produced = false;
  const produce = async () => {
    for (let job = 0; runs(); job++) {
      try {
        await cluster.rpush(todo, job);
        accepted.add(`${job}`);
      } catch {
        await pause(50);
      }
    }
    produced = true;
  };
  const work = async () => {
    const own = cluster.duplicate(); // because a blocking pop holds up what follows on its connection
    own.on('error', () => {});
    while (true) {
      try {
        const job = await own.blmove(todo, doing, 'LEFT', 'RIGHT', 1);
        if (job !== null) {
          done.add(job);
          await own.lrem(doing, 1, job);
        } else if (produced) {
          own.disconnect();
          return;
        }
      } catch {
        await pause(50);
      }
    }
  };
  await Promise.all([produce(), work(), work()]);
  // Jobs whose worker did not get the answer are still in the second list.
  for (const list of [doing, todo]) for (const job of await untilDone(() => cluster.lrange(list, 0, -1))) done.add(job);
  assert.deepEqual([...accepted].filter(job => !done.has(job)), [], 'lost jobs');
  return accepted.size;
}

/** Takes a lock with three clients, in the database whose owners agree, and frees it by the usual script. */
async function lock() {
  const key = `lock:${run}`;
  const free = 'if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end';
  let holder = null, taken = 0;
  const take = async (node, name) => {
    while (runs()) {
      const token = randomUUID();
      try {
        if (await node.set(key, token, 'PX', 5_000, 'NX') === 'OK') {
          assert.equal(holder, null, `${holder} and ${name} hold the lock`);
          holder = name;
          taken++;
          await pause(2);
          holder = null;
          await node.eval(free, 1, key, token);
        }
      } catch (error) {
        if (error instanceof assert.AssertionError) throw error;
      }
      await pause(20);
    }
  };
  await Promise.all(agreeing.map(take));
  assert(taken > 0, 'nobody got the lock');
  return taken;
}

/** Ranks players by scores that only grow. */
async function leaderboard() {
  const key = `scores:${run}`, scores = new Map();
  for (let turn = 1; ; turn++) {
    const player = `player-${turn % 20}`;
    scores.set(player, turn);
    await untilDone(() => cluster.zadd(key, turn, player));
    if (turn % 50 === 0) {
      const best = [...scores].sort(([, one], [, other]) => other - one).slice(0, 10);
      assert.deepEqual(await untilDone(() => cluster.zrevrange(key, 0, 9, 'WITHSCORES')), best.flat().map(String));
    }
    if (!runs()) return turn;
  }
}

const applications = { 'session of user 1': sessions(1), 'session of user 2': sessions(2), counter: counter(),
  queue: queue(), lock: lock(), leaderboard: leaderboard() };
const ended = await Promise.allSettled(Object.values(applications));
for (const [at, name] of Object.keys(applications).entries()) {
  const { status, value, reason } = ended[at];
  console.log(`ioredis: ${name}: ${status === 'fulfilled' ? `${value} times` : reason}`);
}
process.exit(ended.some(({ status }) => status === 'rejected') ? 1 : 0);
