// Figures and times in words. Pure.

/** `18220` as `18,220`. By hand: the browser's own way takes tens of milliseconds the first time. */
export const count = number => (number === undefined ? '–' : String(number).replace(/\B(?=(\d{3})+$)/g, ','));

/** Bytes with three digits: `5.24 GB`. */
export function bytes(number) {
  if (number === undefined) return '–';
  const units = ['B', 'kB', 'MB', 'GB', 'TB', 'PB'];
  const step = Math.min(units.length - 1, Math.max(0, Math.floor(Math.log10(Math.max(1, number)) / 3)));
  const value = number / 1000 ** step;
  return `${step ? Number(value.toPrecision(3)) : value} ${units[step]}`;
}

/** A time that has passed, roughly: `13 min`. */
export function span(milliseconds) {
  const seconds = Math.max(0, Math.round(milliseconds / 1000));
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 2 * 86400) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} d`;
}

/** When something was: the time of day, with the date if it was on another one than `now`. */
export function clock(milliseconds, now = Date.now()) {
  const date = new Date(milliseconds);
  const time = date.toLocaleTimeString('en-GB');
  return date.toDateString() === new Date(now).toDateString()
    ? time
    : `${date.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })} ${time}`;
}

/** One thing or several: `1 node`, `3 nodes`. */
export const several = (number, one, more = `${one}s`) => `${count(number)} ${number === 1 ? one : more}`;

/** A share as `84 %`; what is not quite all is never 100. */
export function percent(share) {
  const rounded = Math.round(share * 100);
  return `${share < 1 ? Math.min(rounded, 99) : rounded} %`;
}

/** What a terminal would obey, or show in another order. */
const UNSEEN = /[\0-\x1f\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

const escaped = character => {
  const code = character.charCodeAt(0);
  return code < 128 ? `\\x${code.toString(16).padStart(2, '0')}` : `\\u${code.toString(16).padStart(4, '0')}`;
};

/**
 * A word as a shell takes it: quoted where it has to be. Whoever writes a key may not press keys in others' terminals.
 * Shells disagree on `\'` between quotes (fish obeys it, dash has no `$'…'`), so that never appears.
 */
export function quoted(text) {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  if (text.search(UNSEEN) < 0) return `'${text.replace(/['\\]/g, "'\\$&'")}'`;
  return `$'${text.replace(/[\\']/g, escaped).replace(UNSEEN, escaped)}'`;
}

/** Where `annulus` looks for a ring by itself. */
const USUAL_ENDPOINT = '127.0.0.1:9700';

/** The option that makes a command ask this node, if it needs one. On Kubernetes the addresses of nodes are of no use from outside. */
export function endpoint(state, ring) {
  const address = ring.nodes.find(({ name }) => name === state.asked)?.grpc;
  return !address || address === USUAL_ENDPOINT || state.cluster_name?.includes('/') ? '' : ` --endpoint ${quoted(address)}`;
}

/** The command that writes a key; `null`: no command can name it. Without a context it replaces all that is there when it is run. */
export function putting(key, value, keyspace, context, options = '') {
  if (key.includes('\0')) return null;
  const where = `--keyspace ${quoted(keyspace)}${context ? ` --context ${quoted(JSON.stringify(context))}` : ''}${options}`;
  return key.startsWith('-') ? `annulus put ${where} -- ${quoted(key)} ${value}` : `annulus put ${quoted(key)} ${value} ${where}`;
}
