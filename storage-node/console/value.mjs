// Bytes as people can read them. Pure.

/** Longer values are shown as far as this, in bytes. */
const SHOWN = 64 << 10;

/** JSON with more levels is not indented: the spaces could take hundreds of megabytes. */
const LEVELS = 16;

const isWithin = (value, levels) =>
  typeof value !== 'object' || value === null || (levels > 0 && Object.values(value).every(part => isWithin(part, levels - 1)));

/** `{kind: 'JSON' | 'text' | 'bytes', text, size, isCut}` of a value that came in base64. */
export function readable(base64) {
  const all = Uint8Array.from(atob(base64), character => character.charCodeAt(0));
  const text = asText(all);
  if (text === null) return { kind: 'bytes', text: hex(all.subarray(0, 512)), size: all.length, isCut: all.length > 512 };
  const size = all.length, isCut = text.length > SHOWN;
  if (isCut) return { kind: 'text', text: text.slice(0, SHOWN), size, isCut };
  try {
    const value = JSON.parse(text);
    const short = JSON.stringify(value), shown = short.length > 60 && isWithin(value, LEVELS) ? JSON.stringify(value, null, 2) : short;
    // JavaScript rounds long numbers, and keeps one of two fields with the same name.
    const isExact = short === text.replace(/("(?:[^"\\]|\\.)*")|\s+/g, '$1');
    if (typeof value === 'object' && value !== null && isExact) return { kind: 'JSON', text: shown, size, isCut };
  } catch { /* It is text. */ }
  return { kind: 'text', text, size, isCut };
}

function asText(all) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(all);
    return /[\0-\x08\x0e-\x1f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

/** Sixteen bytes a line: place, digits, letters. */
function hex(all) {
  const lines = [];
  for (let from = 0; from < all.length; from += 16) {
    const row = [...all.subarray(from, from + 16)];
    const digits = row.map(byte => byte.toString(16).padStart(2, '0')).join(' ');
    const letters = row.map(byte => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('');
    lines.push(`${from.toString(16).padStart(4, '0')}  ${digits.padEnd(47)}  ${letters}`);
  }
  return lines.join('\n');
}
