import csv, http.client, json, sys, threading, time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from urllib.parse import quote

address, keyspace, key_columns, name = sys.argv[1:]
thread = threading.local()                       # each thread has a connection of its own
csv.field_size_limit(16 << 20)                   # as large as a value can be

def request_for(key, row):
    ttl = row.pop("ttl", None)
    body = {"value": row, "ttl": int(ttl)} if ttl else {"value": row}
    return "PUT", f"/v1/keyspaces/{keyspace}/data/{key}", json.dumps(body, ensure_ascii=False).encode()

def copy(row):
    key = ":".join(str(row[column]) for column in key_columns.split(","))
    request = request_for(quote(key, safe=""), row)
    for pause in (0.1, 1, 5, 10, 0):
        try:
            if not hasattr(thread, "connection"):
                thread.connection = http.client.HTTPConnection(address, timeout=10)
            thread.connection.request(*request)
            answer = thread.connection.getresponse()
            problem = answer.read().decode()
            if answer.status == 200:
                return "copied"
            if not json.loads(problem)["error"]["retryable"]:
                print(f"{key} is refused: {problem}", file=sys.stderr)
                return "refused"
        except (OSError, http.client.HTTPException) as error:
            problem = repr(error)
            thread.connection.close()            # the next request opens it again
        time.sleep(pause)
    sys.exit(f"{key} can't be written: {problem}")

results = Counter()
with open(name, newline="", encoding="utf-8") as lines, ThreadPoolExecutor(16) as pool:
    rows = csv.DictReader(lines, escapechar="\\", doublequote=False) if name.endswith(".csv") else map(json.loads, lines)
    while part := list(islice(rows, 10_000)):
        results.update(pool.map(copy, part))
        print(dict(results))
sys.exit("refused" in results)
