// The cluster's state, kept up to date by one stream: first the whole, then merge patches (RFC 7396).

/** Who hears nothing for so long connects anew; the node gives a sign of life every 10 s. */
const SILENCE = 25_000;

/** What a page knew before it was hidden may be hours old. Without news for so many milliseconds, it says so. */
const LATE = 2000;

/** The state with a patch applied. Pure: the parts that did not change are the same objects. */
export function merge(state, patch) {
  if (patch === null || typeof patch !== 'object' || Array.isArray(patch)) return patch;
  const next = state && typeof state === 'object' && !Array.isArray(state) ? { ...state } : {};
  for (const [name, value] of Object.entries(patch)) {
    if (value === null) delete next[name];
    else next[name] = merge(next[name], value);
  }
  return next;
}

/** The events of a text that has come so far, and the rest that is not complete. Pure. */
export function split(text) {
  const parts = text.split('\n\n');
  const rest = parts.pop();
  const events = parts.flatMap(part => {
    const lines = part.split('\n');
    const field = name => lines.filter(line => line.startsWith(`${name}: `)).map(line => line.slice(name.length + 2));
    const data = field('data').join('\n');
    return data ? [{ type: field('event')[0], data: JSON.parse(data) }] : [];
  });
  return { events, rest };
}

/** Why a request failed, in the node's words where it said any. */
export async function refusal(response) {
  const body = await response.json().catch(() => null);
  const error = new Error(body?.error?.message ?? `${response.status} ${response.statusText}`);
  return Object.assign(error, { status: response.status, code: body?.error?.code });
}

/** A JSON answer of the node that these pages came from. */
export async function ask(path, signal) {
  const response = await fetch(`../${path}`, { signal });
  if (!response.ok) throw await refusal(response);
  return response.json();
}

/**
 * Tells `onNews` of each `{state, ahead, error}`: `ahead` is by how many milliseconds the node's clock is ahead of this one;
 * with an error the last state stays, and `needsLogin` says whether the node wants a password.
 * Pages that nobody sees have no stream: browsers give a host only six.
 */
export function watch(onNews) {
  let state = null, ahead = 0, pause = 500, current = null, retry = 0;

  async function run() {
    current?.abort();
    const stop = current = new AbortController();
    const late = setTimeout(() => state && onNews({ state, ahead, error: 'it has not answered yet' }), LATE);
    let silence;
    const heard = () => {
      clearTimeout(silence);
      silence = setTimeout(() => stop.abort('silent'), SILENCE);
    };
    try {
      heard();
      const response = await fetch('../v1/cluster/events', { signal: stop.signal, headers: { accept: 'text/event-stream' } });
      if (!response.ok) throw await refusal(response);
      const said = Date.parse(response.headers.get('date'));
      // The header has whole seconds.
      ahead = Math.abs(said - Date.now()) > 2000 ? said - Date.now() : 0;
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      for (let text = ''; ;) {
        const { value, done } = await reader.read();
        if (done) throw new Error('it ended the stream');
        heard();
        const { events, rest } = split(text + value);
        text = rest;
        for (const { type, data } of events) state = type === 'state' ? data : merge(state, data);
        if (events.length) {
          clearTimeout(late);
          onNews({ state, ahead, error: null });
        }
        pause = 500;
      }
    } catch (error) {
      if (stop !== current || stop.signal.reason === 'hidden') return;
      const reason = stop.signal.aborted ? 'it has said nothing for a while' : error instanceof TypeError ? 'it can’t be reached' : error.message;
      const needsLogin = error.status === 401;
      onNews({ state, ahead, error: reason, needsLogin });
      // Each further try would make the browser ask for a password again.
      if (needsLogin) return;
      retry = setTimeout(run, pause);
      pause = Math.min(2 * pause, 10_000);
    } finally {
      clearTimeout(late);
      clearTimeout(silence);
    }
  }

  document.addEventListener('visibilitychange', () => {
    clearTimeout(retry);
    if (document.hidden) current?.abort('hidden');
    else run();
  });
  if (!document.hidden) run();
}
