// Learn: what the store promises, tried out on this cluster.

import { html } from '../vendor/preact-htm.mjs';
import { link } from '../parts.mjs';
import { Away } from './learn/away.mjs';
import { Rumors } from './learn/rumors.mjs';
import { Quorum } from './learn/quorum.mjs';
import { Write } from './learn/write.mjs';

/** Lessons by their name in the address, without a prototype, as pages. */
const LESSONS = { __proto__: null, '': ['Quorum', Quorum], away: ['A zone fails', Away], write: ['Follow a write', Write], gossip: ['Gossip to play with', Rumors] };

export function Learn({ state, ring, at }) {
  const [lesson = ''] = at, [, Lesson] = LESSONS[lesson] ?? LESSONS[''];
  if (!ring && ['away', 'write'].includes(lesson)) return html`<h1>Learn</h1><p>There is no ring yet to show that on.</p>`;
  return html`<nav class="lessons" aria-label="Lessons">${Object.entries(LESSONS).map(([name, [title]]) => html`
      <a key=${name} href=${name ? link('learn', name) : link('learn')} aria-current=${name === lesson ? 'page' : null}>${title}</a>`)}</nav>
    <${Lesson} state=${state} ring=${ring} at=${at.slice(1)}/>`;
}
