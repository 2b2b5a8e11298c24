import base64, http.client, itertools, json, random, sys, time, urllib.error, urllib.parse, urllib.request

NODES = ["http://127.0.0.1:9701", "http://127.0.0.1:9801", "http://127.0.0.1:9901"]

class TryAgain(Exception):
    def __init__(self, reason, after=0):
        super().__init__(reason)
        self.after = after

def call(method, url, deadline, body=None):
    seconds = min(1, max(0.01, deadline - time.monotonic()))
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(f"{url}?timeout={seconds * 1000:.0f}ms", data, method=method)
    try:
        with urllib.request.urlopen(request, timeout=seconds) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as refused:
        answer = json.load(refused)
        if refused.code == 404 and method == "GET":
            return answer  # no value, but maybe the context of a deleted one
        if answer["error"]["retryable"] or refused.code == 409:
            raise TryAgain(answer["error"], int(refused.headers.get("retry-after", 0)))
        raise RuntimeError(answer["error"])
    except (OSError, http.client.HTTPException) as failed:
        raise TryAgain(failed)  # no connection, or no answer

def update(key, merge, seconds=5):
    deadline, turn = time.monotonic() + seconds, random.randrange(len(NODES))
    for attempt in itertools.count():
        url = f"{NODES[(turn + attempt) % len(NODES)]}/kv/{urllib.parse.quote(key, safe='')}"
        try:
            seen = call("GET", url, deadline)
            value = merge([json.loads(base64.b64decode(it["value"])) for it in seen.get("values", [])])
            text = base64.b64encode(json.dumps(value).encode()).decode()
            return call("PUT", url, deadline, {"value": text, "context": seen.get("context")})
        except TryAgain as failed:
            pause = max(failed.after, random.uniform(0.5, 1) * min(0.5, 0.02 * 2**attempt))
            if time.monotonic() + pause >= deadline:
                raise
            time.sleep(pause)

update("cart", lambda carts: sorted({sys.argv[1]}.union(*carts)))
