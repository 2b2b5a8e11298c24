import itertools, json, random, sys, time, grpc
from annulus.kv.v1 import kv_pb2, kv_pb2_grpc

NODES = "ipv4:127.0.0.1:9700,127.0.0.1:9800,127.0.0.1:9900"
OPTIONS = [("grpc.lb_policy_name", "round_robin"), ("grpc.default_authority", "localhost")]
AGAIN = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.DEADLINE_EXCEEDED}

store = kv_pb2_grpc.KeyValueStub(grpc.insecure_channel(NODES, OPTIONS))
DATED = 0x44415445 << 32  # promises that each retry has tried_ms
client, sequence = DATED | random.getrandbits(32), itertools.count(random.getrandbits(63))

def call(method, request, seconds=5):
    began = time.monotonic()
    deadline, pause = began + seconds, 0.02
    while True:
        try:
            return method(request, timeout=min(1, deadline - time.monotonic()))
        except grpc.RpcError as failed:
            if failed.code() not in AGAIN or time.monotonic() + pause >= deadline:
                raise
        time.sleep(random.uniform(0.5, 1) * pause)
        pause = min(0.5, 2 * pause)
        if hasattr(request, "tried_ms"):  # a write
            request.tried_ms = 1 + int(1000 * (time.monotonic() - began))

def update(key, merge):
    try:
        seen = call(store.Get, kv_pb2.GetRequest(key=key))
    except grpc.RpcError as failed:
        if failed.code() != grpc.StatusCode.NOT_FOUND:
            raise
        seen = kv_pb2.GetResponse()
    value = json.dumps(merge([json.loads(it.value) for it in seen.values])).encode()
    request_id = kv_pb2.RequestId(client=client, sequence=next(sequence))
    call(store.Put, kv_pb2.PutRequest(key=key, value=value, context=seen.context, request_id=request_id))

update(b"cart", lambda carts: sorted({sys.argv[1]}.union(*carts)))
