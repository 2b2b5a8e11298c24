// Small pieces that several pages show.

import { html, useLayoutEffect, useRef, useState } from './vendor/preact-htm.mjs';
import { clock, count, span } from './words.mjs';

/** Rows of a table that are shown before somebody asks for the others. */
const ROWS = 40;

const SIGNS = { alive: '●', suspect: '◐', down: '✕' };

/** What is believed of a node: sign, colour and word say the same. */
export const Liveness = ({ of }) => html`<span class=${`liveness ${of}`}><span aria-hidden="true">${SIGNS[of]}</span> ${of}</span>`;

/** A text in which names such as `orders-default-2` stay in one line; one that is too long for a phone may break. */
export const Unbroken = ({ text = '' }) => text.split(/( )/).map(word =>
  (word.includes('-') && word.length <= 20 ? html`<span class="name">${word}</span>` : word));

/** A node by name, with the way to more about it. */
export const NodeLink = ({ name }) => html`<a href=${link('ring', 'node', name)}>${name}</a>`;

/** Names of pods begin with their cluster's: where there is little room, the end of one has to do. */
export const short = name => (name.length > 14 ? name.split('-').slice(-2).join('-') : name);

/** The address of a page, with whatever is chosen there. */
export const link = (...path) => `#/${path.map(encodeURIComponent).join('/')}`;

/** When something began, and how long ago that is. */
export function Since({ ms, now }) {
  return html`<time datetime=${new Date(ms).toISOString()} title=${new Date(ms).toLocaleString('en-GB')}>${clock(ms, now)}</time>, ${span(now - ms)} ago`;
}

/** A command for a terminal, to be copied: the console itself changes nothing. */
export function Command({ children }) {
  const text = useRef(null), [copied, setCopied] = useState(false);
  const copy = async () => {
    const selection = getSelection();
    selection.selectAllChildren(text.current);
    // Only secure pages may write to the clipboard; on others the text is selected, for the keyboard.
    await navigator.clipboard?.writeText(text.current.textContent).then(() => setCopied(true), () => {});
    setTimeout(() => setCopied(false), 2000);
  };
  return html`<div class="command">
    <code ref=${text}>${children}</code>
    <button type="button" onClick=${copy}>${copied ? 'Copied' : 'Copy'}</button>
  </div>`;
}

/**
 * A field that keeps what is typed. A plain one is reset whenever the page is drawn: every second. It takes another `value`
 * unless that was typed here: with `onInput` it comes back, and may lag behind.
 */
export function Field({ value, onInput, ...rest }) {
  const [typed, setTyped] = useState(value), echoes = useRef(new Set());
  useLayoutEffect(() => {
    if (!echoes.current.has(value)) setTyped(value);
  }, [value]);
  const take = event => {
    if (onInput) echoes.current.add(event.currentTarget.value);
    setTyped(event.currentTarget.value);
    onInput?.(event);
  };
  return html`<input ...${rest} value=${typed} onInput=${take} onBlur=${() => echoes.current.clear()}/>`;
}

/** A part of a whole, with words beside it: the bar alone says nothing to those who can't see it. */
export const Bar = ({ share, label, kind = '' }) => html`<svg class=${`bar ${kind}`} viewBox="0 0 100 6" preserveAspectRatio="none" role="img" aria-label=${label}>
  <rect width="100" height="6" rx="3" class="all"/><rect width=${Math.max(0, Math.min(1, share)) * 100} height="6" rx="3"/></svg>`;

/** The first rows, and a button for the others if there are any. */
export function useRows(all) {
  const [isAll, showAll] = useState(false), more = all.length - ROWS;
  if (isAll || more <= 0) return [all, null];
  return [all.slice(0, ROWS), html`<p><button type="button" onClick=${() => showAll(true)}>Show ${count(more)} more</button></p>`];
}

/** A title with a column of facts: `[[name, value], …]`; what is not known is left out. */
export const Facts = ({ facts }) => html`<dl class="facts">${facts
  .filter(([, value]) => value !== undefined && value !== null)
  .map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
