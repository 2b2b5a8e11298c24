const nodes = ["http://127.0.0.1:9701", "http://127.0.0.1:9801", "http://127.0.0.1:9901"];

class TryAgain extends Error {
  constructor(reason, after = 0) {
    super(reason);
    this.after = after;
  }
}

async function call(method, url, deadline, body) {
  const ms = Math.round(Math.min(1000, Math.max(10, deadline - Date.now())));
  const signal = AbortSignal.timeout(ms);
  let response, answer;
  try {
    response = await fetch(`${url}?timeout=${ms}ms`, { method, signal, body: JSON.stringify(body) });
    answer = await response.json();
  } catch (failed) {
    throw new TryAgain(failed.cause ?? failed); // no connection, or no answer
  }
  if (response.ok) return answer;
  if (response.status === 404 && method === "GET") return answer; // no value, but maybe the context of a deleted one
  const { message, retryable } = answer.error;
  if (retryable || response.status === 409) throw new TryAgain(message, 1000 * response.headers.get("retry-after"));
  throw new Error(message);
}

async function update(key, merge, ms = 5000) {
  const deadline = Date.now() + ms;
  const turn = Math.floor(Math.random() * nodes.length);
  for (let attempt = 0; ; attempt++) {
    const url = `${nodes[(turn + attempt) % nodes.length]}/kv/${encodeURIComponent(key)}`;
    try {
      const { values = [], context } = await call("GET", url, deadline);
      const value = merge(values.map((it) => JSON.parse(Buffer.from(it.value, "base64"))));
      return await call("PUT", url, deadline, { value: Buffer.from(JSON.stringify(value)).toString("base64"), context });
    } catch (failed) {
      if (!(failed instanceof TryAgain)) throw failed;
      const pause = Math.max(failed.after, (0.5 + Math.random() / 2) * Math.min(500, 20 * 2 ** attempt));
      if (Date.now() + pause >= deadline) throw failed;
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
  }
}

await update("cart", (carts) => [...new Set([process.argv[2], ...carts.flat()])].sort());
