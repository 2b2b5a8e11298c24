// A write on its way, by the names of this ring.

import { html, useEffect, useState } from '../../vendor/preact-htm.mjs';
import { ask } from '../../live.mjs';
import { Command, Field, NodeLink, link } from '../../parts.mjs';
import { Picture } from '../../picture.mjs';
import { quorum } from '../../ring.mjs';
import { endpoint, quoted } from '../../words.mjs';

export function Write({ state, ring, at: [key = 'user:42'] }) {
  const [located, setLocated] = useState(null);
  useEffect(() => {
    if (!key) { setLocated(null); return undefined; }
    const stop = new AbortController();
    ask(`v1/ring?${new URLSearchParams({ keyspace: 'kv', key })}`, stop.signal).then(setLocated, () => {});
    return () => stop.abort();
  }, [key, ring.epoch]);
  const partition = located && located.partition < ring.partitions ? located.partition : null;
  const owners = partition === null ? [] : ring.owners[partition].map(index => ring.nodes[index].name);
  const isThere = name => state.nodes[name]?.liveness !== 'down';
  const minter = owners.includes(state.asked) ? state.asked : owners.find(isThere) ?? owners[0];
  const others = owners.filter(name => name !== minter), gone = others.filter(name => !isThere(name));
  const there = owners.filter(isThere), isRefused = there.length < quorum(owners.length);
  const list = names => names.map((name, index) => html`${index > 0 && (index === names.length - 1 ? ' and ' : ', ')}<${NodeLink} name=${name}/>`);
  return html`<h1>Follow a write</h1>
    <div class="split">
      <div><${Picture} state=${state} ring=${ring} node=${null} partition=${partition} choose=${(what, name) => { location.hash = link('ring', what, String(name)); }}/></div>
      <div>
        <form class="find" onSubmit=${event => event.preventDefault()}><label>A key <${Field} value=${key} maxlength="256" autocomplete="off" spellcheck="false"
          onInput=${event => location.replace(link('learn', 'write', event.currentTarget.value))}/></label></form>
        <${Command}>annulus put ${quoted(key)} hello${endpoint(state, ring)}<//>
        ${minter && html`<ol class="steps">
          <li><b>Any node takes it.</b> Say, ${state.asked}. For this request it is the coordinator; there is no leader.</li>
          <li><b>The hash says where.</b> <code>${located.token}</code> falls into partition ${partition}, which ${list(owners)} own.</li>
          ${isRefused ? html`<li data-refused><b>It is refused.</b> ${quorum(owners.length)} of ${owners.length} owners must take it, and only ${there.length} can: nothing is written.</li>` : html`
          <li><b>One owner gives it a version.</b> ${minter === state.asked ? `${minter} is an owner itself.` : html`It is handed to <${NodeLink} name=${minter}/>.`} Only an owner
            may say what came after what: so concurrent writes are recognised, and none is lost.</li>
          ${others.length > 0 && html`<li><b>All owners are told at once</b>, ${list(others)} too, while ${minter} writes to its own disk.</li>`}
          <li><b>${quorum(owners.length)} of ${owners.length} have it on disk: “done”.</b> Not in memory: synced. It would survive if all nodes lost power now.</li>
          <li><b>The rest follows.</b> ${gone.length ? html`${list(gone)} ${gone.length > 1 ? 'are' : 'is'} down: the write is kept as a hint, and delivered later.` : 'A node that is down gets it by hinted handoff; anti-entropy compares and repairs replicas all the time.'}</li>`}
        </ol>`}
      </div>
    </div>`;
}
