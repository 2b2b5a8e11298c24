import com.google.gson.*;
import module java.net.http;

final String[] NODES = {"http://127.0.0.1:9701", "http://127.0.0.1:9801", "http://127.0.0.1:9901"};
// With HTTP/1.1, the request after a timeout opens a new connection.
final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

class TryAgain extends Exception {
    final long after;

    TryAgain(Object reason, long after) {
        super(reason.toString());
        this.after = after;
    }
}

JsonObject call(String method, String url, String body, long deadline) throws Exception {
    long millis = Math.min(1000, Math.max(10, deadline - System.currentTimeMillis()));
    var request = HttpRequest.newBuilder(URI.create(url + "?timeout=" + millis + "ms"))
        .method(method, HttpRequest.BodyPublishers.ofString(body)).build();
    var pending = CLIENT.sendAsync(request, HttpResponse.BodyHandlers.ofString());
    HttpResponse<String> response;
    try {
        response = pending.get(millis, TimeUnit.MILLISECONDS); // a request's own timeout ends with the answer's headers
    } catch (ExecutionException | TimeoutException failed) {
        pending.cancel(true);
        throw new TryAgain(failed, 0); // no connection, or no answer
    }
    var answer = JsonParser.parseString(response.body()).getAsJsonObject();
    int status = response.statusCode();
    if (status < 300) return answer;
    if (status == 404 && method.equals("GET")) return answer; // no value, but maybe the context of a deleted one
    var error = answer.getAsJsonObject("error");
    if (error.get("retryable").getAsBoolean() || status == 409)
        throw new TryAgain(error, 1000 * response.headers().firstValueAsLong("retry-after").orElse(0));
    throw new IllegalStateException(error.toString());
}

void add(String item, String url, long deadline) throws Exception {
    var seen = call("GET", url, "", deadline);
    var items = new TreeSet<>(Set.of(item));
    if (seen.has("values")) for (var sibling : seen.getAsJsonArray("values")) {
        var cart = Base64.getDecoder().decode(sibling.getAsJsonObject().get("value").getAsString());
        for (var it : JsonParser.parseString(new String(cart, "UTF-8")).getAsJsonArray()) items.add(it.getAsString());
    }
    var write = new JsonObject();
    write.addProperty("value", Base64.getEncoder().encodeToString(new Gson().toJson(items).getBytes("UTF-8")));
    write.add("context", seen.get("context"));
    call("PUT", url, write.toString(), deadline);
}

void main(String[] arguments) throws Exception {
    long deadline = System.currentTimeMillis() + 5000;
    var random = ThreadLocalRandom.current();
    int turn = random.nextInt(NODES.length);
    for (long pause = 20; ; pause = Math.min(500, 2 * pause)) {
        try {
            add(arguments[0], NODES[turn++ % NODES.length] + "/kv/cart", deadline);
            return;
        } catch (TryAgain failed) {
            long wait = Math.max(failed.after, random.nextLong(pause / 2, pause));
            if (System.currentTimeMillis() + wait >= deadline) throw failed;
            Thread.sleep(wait);
        }
    }
}
