// Data: what is stored under a key, and why are there several values?

import { html, useEffect, useState } from '../vendor/preact-htm.mjs';
import { compare } from '../copies.mjs';
import { ask } from '../live.mjs';
import { Command, Field, Liveness, NodeLink, link } from '../parts.mjs';
import { ownerSets } from '../ring.mjs';
import { readable } from '../value.mjs';
import { bytes, clock, count, endpoint, putting, several, span } from '../words.mjs';

const PAGE = 50;

/** How soon copies that differ, or a keyspace that is not known, are looked at again, in milliseconds; then ever later, up to the second. */
const AGAIN = [1000, 30_000];

const LEVELS = { one: 'one owner', quorum: 'a quorum', local_quorum: 'a quorum', all: 'all owners' };

const POLICIES = {
  siblings: 'concurrent writes are all kept until somebody merges them',
  lww: 'the last write wins',
  types: 'values have types, and what many do at the same time merges',
  strong: 'the owners agree on each change, one after the other',
};

/** What keeps a write from replacing a value that the asked owners lack, or that comes later. Other keyspaces have no such option. */
const SPARING = { siblings: '--blind', strong: '--if-absent' };

/** `at`: keyspace and key. */
export function Data({ state, ring, at: [keyspace = 'kv', key = ''] }) {
  const [keyspaces, setKeyspaces] = useState([]), [turn, setTurn] = useState(0), again = () => setTurn(turn + 1);
  useEffect(() => {
    const stop = new AbortController();
    followKeyspaces(keyspace, stop.signal, setKeyspaces);
    return () => stop.abort();
  }, [keyspace]);
  const rules = keyspaces.find(one => one.name === keyspace);
  const policy = rules?.conflict ?? (keyspace === 'types' ? 'types' : 'siblings');
  return html`<h1>Data</h1>
    <${Ask} keyspaces=${keyspaces} keyspace=${keyspace} name=${key} again=${again}/>
    ${rules?.conflict && html`<p class="dim">${keyspace}: ${POLICIES[policy]};
      ${` reads ask ${LEVELS[rules.read] ?? `${rules.read} owners`}, writes are on the disks of ${LEVELS[rules.write] ?? `${rules.write} owners`}`}${rules.default_ttl ? `; values live for ${span(rules.default_ttl * 1000)}` : ''}${rules.evict ? '; it is a cache: the least used keys are evicted when it is full' : ''}.</p>`}
    <div class="split data">
      <div>${key
        ? html`<${Value} key=${`${keyspace}/${key}`} keyspace=${keyspace} name=${key} state=${state} ring=${ring} policy=${policy} isCache=${rules?.evict} turn=${turn} again=${again}/>`
        : html`<p>Type a key, or look which there are.</p><${Command}>annulus put greeting hello${endpoint(state, ring)}<//>`}</div>
      <${Keys} key=${keyspace} keyspace=${keyspace} chosen=${key}/>
    </div>`;
}

function Ask({ keyspaces, keyspace, name, again }) {
  const go = event => {
    event.preventDefault();
    const fields = new FormData(event.currentTarget.form ?? event.currentTarget);
    const key = fields.get('key');
    if (key === name && fields.get('keyspace') === keyspace) again();
    location.hash = key ? link('data', fields.get('keyspace'), key) : link('data', fields.get('keyspace'));
  };
  // The address may name one that is gone.
  const names = [...new Set([...keyspaces.map(one => one.name), keyspace])];
  return html`<form class="find" onSubmit=${go}>
    <label>Keyspace <select name="keyspace" value=${keyspace} onChange=${go}>${names.map(one => html`<option key=${one} value=${one}>${one}</option>`)}</select></label>
    <label>Key <${Field} name="key" value=${name} placeholder="user:42" autocomplete="off" spellcheck="false" maxlength="256"/></label>
    <button>Read</button>
  </form>`;
}

/** Tells `onFound` which keyspaces there are, and again until `name` is among them or `signal` ends it. */
export function followKeyspaces(name, signal, onFound) {
  let timer;
  const look = async wait => {
    const found = await ask('v1/keyspaces', signal).catch(() => null);
    if (signal.aborted) return;
    if (found) onFound(found.keyspaces);
    if (!found?.keyspaces.some(one => one.name === name)) timer = setTimeout(() => look(Math.min(2 * wait, AGAIN[1])), wait);
  };
  signal.addEventListener('abort', () => clearTimeout(timer));
  return look(AGAIN[0]);
}

/** Tells `onFound` which owner has what of a key, and again while they differ, until `signal` ends it. */
export function followCopies(query, signal, onFound) {
  let timer;
  const look = wait => {
    // Each look costs the owners a read, and nobody sees a hidden page.
    if (document.hidden) {
      timer = setTimeout(look, wait, wait);
      return;
    }
    ask(`v1/copies?${query}`, signal).then(found => {
      const copies = compare(found.owners);
      onFound({ copies, ancestors: found.ancestors });
      // An owner may get the last write just now.
      if (copies.some(({ copy }) => copy !== 'same')) timer = setTimeout(look, wait, Math.min(2 * wait, AGAIN[1]));
    }).catch(() => signal.aborted || onFound({ copies: [] }));
  };
  signal.addEventListener('abort', () => clearTimeout(timer));
  look(AGAIN[0]);
}

function Value({ keyspace, name, state, ring, policy, isCache, turn, again }) {
  const form = policy === 'types' ? 'types' : 'kv';
  const [level, setLevel] = useState('');
  const [{ answer, error, took }, setAnswer] = useState({});
  const [partition, setPartition] = useState(null), [{ copies, ancestors }, setFound] = useState({ copies: [] });
  useEffect(() => {
    const stop = new AbortController(), began = performance.now();
    const path = `v1/keyspaces/${encodeURIComponent(keyspace)}/${form}/${encodeURIComponent(name)}${level && `?r=${level}`}`;
    // Browsers take these for steps in a path, however they are written.
    const isStep = name === '.' || name === '..';
    const asked = isStep ? Promise.reject(new Error('Browsers can’t ask for a key of this name; annulus get can.')) : ask(path, stop.signal);
    asked.then(
      found => setAnswer({ answer: found, took: performance.now() - began }),
      failed => stop.signal.aborted || setAnswer({ error: failed, took: performance.now() - began }));
    const query = new URLSearchParams({ keyspace, key: name });
    ask(`v1/ring?${query}`, stop.signal).then(found => setPartition(found.partition), () => {});
    // Of values with types owners have parts, not versions.
    if (form === 'kv') followCopies(query, stop.signal, setFound);
    return () => stop.abort();
  }, [keyspace, name, form, level, turn]);
  const values = answer?.values ?? [], merged = putting(name, 'MERGED', keyspace, answer?.context, endpoint(state, ring));
  const hello = SPARING[policy] && putting(name, 'hello', keyspace, undefined, ` ${SPARING[policy]}${endpoint(state, ring)}`);
  return html`<section>
    <div class="title"><h2><code>${name}</code></h2>
      <label>asking <select value=${level} onChange=${event => setLevel(event.currentTarget.value)}>
        <option value="">as usual</option>${(policy === 'strong' ? ['one'] : ['one', 'quorum', 'all']).map(one => html`<option key=${one} value=${one}>${LEVELS[one]}</option>`)}</select></label>
      <button type="button" onClick=${again}>Read again</button></div>
    <div aria-live="polite">
      ${error?.status === 404 && html`<p>There is no such key in ${keyspace}.</p>${hello && html`<${Command}>${hello}<//>`}`}
      ${error && error.status !== 404 && html`<p class="problem warning">${error.message}</p>`}
      ${values.length > 1 && html`<p class="problem notice"><b>${several(values.length, 'value')}</b>, written without knowing of each other. None is lost: read them, and write what they should become.</p>`}
      ${values.map((value, index) => html`<${Shown} key=${index} value=${value}/>`)}
      ${values.length > 1 && copies.length > 0 && html`<${Ancestors} versions=${ancestors}/>`}
      ${answer?.type && html`<${Typed} found=${answer}/>`}
      ${values.length > 1 && merged && html`<${Command}>${merged}<//><p class="dim">Write your value in place of MERGED.</p>`}
      ${took !== undefined && html`<p class="dim">Answered in ${took < 10 ? took.toFixed(1) : Math.round(took)} ms${policy !== 'siblings' ? '' : '; all that a reader knows of the key goes back with its next write, as the context'}.</p>`}
    </div>
    ${partition !== null && partition < ring.partitions && html`<h3>Where it is</h3><ul class="owners">${[...new Set(ownerSets(ring, partition).flat())].map(owner => {
      const copy = copies.find(({ node }) => node === owner);
      return html`<li key=${owner} data-replica=${owner} data-copy=${copy?.copy}>
        <${NodeLink} name=${owner}/> <${Liveness} of=${state.nodes[owner]?.liveness ?? 'alive'}/>${copy && html` <span class="dim">${has(copy)}</span>`}</li>`;
    })}</ul>
      ${!isCache && copies.some(({ copy }) => ['stale', 'absent'].includes(copy)) && html`<p>Read repair and anti-entropy fix what differs.</p>`}
      <p><a href=${link('ring', 'key', keyspace, name)}>Partition ${partition} on the ring</a></p>`}
  </section>`;
}

/** Concurrent versions may agree in size and time, and never in their ids. */
const version = ({ id, written_ms, expires_ms, bytes: size }, _, all) =>
  `${size !== undefined ? bytes(size) : expires_ms ? 'the expired value' : 'the delete'} of ${clock(written_ms)}${all.length > 1 ? ` (version ${id})` : ''}`;

/** What an owner has of a key, in words. */
function has({ copy, has: versions, lacks, silent }) {
  if (copy === 'silent') return `does not say what it has: ${silent}`;
  const there = versions.length ? `has ${versions.map(version).join(', ')}` : 'has nothing';
  return copy === 'same' ? there : `${there}${lacks.length ? `, lacks ${lacks.map(version).join(', ')}` : ', which is old'}`;
}

/** What concurrent values began with: `undefined` where their owners don't remember it. */
function Ancestors({ versions }) {
  if (!versions) return html`<p class="dim">Their owners no longer remember what they began with.</p>`;
  if (!versions.length) return html`<p class="dim">Their writers had read no value in common.</p>`;
  return html`<h3>What they began with</h3>${versions.map(version => version.value === undefined
    ? html`<p key=${version.id} data-ancestor>${has({ copy: 'same', has: [version] })}</p>`
    : html`<${Shown} key=${version.id} value=${version} is="ancestor"/>`)}`;
}

/** A value is text for the browser, whatever is in it. `is`: `sibling`, or `ancestor` of those that are. */
function Shown({ value, is = 'sibling' }) {
  const { kind, text, size, isCut } = readable(value.value);
  return html`<figure class="value" ...${{ [`data-${is}`]: true }}>
    <figcaption>${kind}, ${bytes(size)}${value.ttl !== undefined && `, ends in ${span(value.ttl * 1000)}`}</figcaption>
    <pre tabindex="0">${text}</pre>${isCut && html`<p class="dim">The rest is not shown.</p>`}
  </figure>`;
}

/** A value with a type: of one with very many members the first page. */
function Typed({ found }) {
  const json = value => html`<pre tabindex="0">${JSON.stringify(value, null, 2)}</pre>`;
  const parts = found.type === 'map' ? Object.values(found.value) : [found.value];
  const isRounded = parts.some(part => Number.isInteger(part) && !Number.isSafeInteger(part));
  return html`<figure class="value">
    <figcaption>${found.type.replace('_', ' ')}${found.ttl !== undefined && `, ends in ${span(found.ttl * 1000)}`}</figcaption>
    ${found.value !== undefined && json(found.value)}
    ${isRounded && html`<p class="dim">Numbers of 16 digits or more may be rounded here.</p>`}
    ${found.value_base64 && html`<p class="dim">What is no text, in base64:</p>${json(found.value_base64)}`}
    ${found.next && html`<p class="dim">The rest is not shown.</p>`}
  </figure>`;
}

/** Which keys there are. It costs the cluster a look at each of its records, so nobody is shown it unasked. */
function Keys({ keyspace, chosen }) {
  const [{ keys, others, next, listed, error, busy }, setFound] = useState({});
  const [prefix, setPrefix] = useState('');
  const list = async after => {
    setFound(before => ({ ...before, busy: true }));
    // A listing goes on as it began, whatever is typed since.
    const begin = after ? listed : prefix;
    const query = new URLSearchParams({ limit: PAGE, ...(begin && { prefix: begin }), ...(after && { after }) });
    await ask(`v1/keyspaces/${encodeURIComponent(keyspace)}/keys?${query}`).then(
      page => setFound(before => ({
        keys: after ? [...before.keys, ...page.keys] : page.keys,
        others: (after ? before.others : 0) + (page.keys_base64?.length ?? 0),
        next: page.next,
        listed: begin,
      })),
      failed => setFound(before => ({ ...before, busy: false, error: failed.message })));
  };
  return html`<section><h2>Keys</h2>
    <form class="find" onSubmit=${event => { event.preventDefault(); list(); }}>
      <label>that begin with <input value=${prefix} onInput=${event => setPrefix(event.currentTarget.value)} autocomplete="off" spellcheck="false" size="10"/></label>
      <button disabled=${busy}>List</button>
    </form>
    ${error && html`<p class="problem warning" role="alert">${error}</p>`}
    ${!keys && !error && html`<p class="dim">That reads every record of the cluster, of all keyspaces: no matter with thousands, a load with billions.</p>`}
    ${keys && html`<p class="dim" role="status">${keys.length === 0 && !others && !next ? 'There are none.' : `${count(keys.length)}${next ? ', and there may be more' : ''}, in no order of meaning`}</p>
      ${others > 0 && html`<p class="dim">${several(others, 'more key')} can’t be shown as text: <code>annulus list</code> has them.</p>`}
      <ul class="keys">${keys.map(key => html`<li key=${key}><a href=${link('data', keyspace, key)} aria-current=${key === chosen ? 'true' : null}>${key}</a></li>`)}</ul>
      ${next && html`<button type="button" disabled=${busy} onClick=${() => list(next)}>More</button>`}`}
  </section>`;
}
