import sys, time
from itertools import islice
from multiprocessing.pool import ThreadPool
import redis

source = redis.Redis.from_url(sys.argv[1])              # from Redis Cluster: redis.RedisCluster.from_url
target = redis.Redis.from_url(sys.argv[2])

def parts(items):
    items = iter(items)
    while part := list(islice(items, 500)):
        yield part

def copy(key):
    kind, ttl = source.type(key).decode(), source.pttl(key)
    write = target.pipeline(transaction=False)
    write.delete(key)                                   # so that a repeated copy adds nothing twice
    if kind == "string":
        if (value := source.get(key)) is not None: write.set(key, value)
    elif kind == "list":
        for part in parts(source.lrange(key, 0, -1)): write.rpush(key, *part)
    elif kind == "set":
        for part in parts(source.sscan_iter(key, count=500)): write.sadd(key, *part)
    elif kind == "hash":
        for part in parts(source.hscan_iter(key, count=500)): write.hset(key, mapping=dict(part))
    elif kind == "zset":
        for part in parts(source.zscan_iter(key, count=500)): write.zadd(key, dict(part))
    elif kind != "none":                                # none: the key has expired meanwhile
        return f"{key}: there is no type {kind}"
    if ttl != -1: write.pexpire(key, max(ttl, 1))
    try:
        write.execute()
    except redis.RedisError:
        target.delete(key)                              # the other commands of the pipeline have made a part of it
        raise

def prune(key):
    if not source.exists(key): target.delete(key)

def attempt(step, key):
    for pause in range(3):
        try:
            return step(key)
        except redis.RedisError as error:
            problem = f"{key}: {error}"
            time.sleep(pause)
    return problem

def for_all(server, step, failure):
    done = failed = 0
    with ThreadPool(32) as pool:
        for keys in parts(server.scan_iter(count=500)):
            problems = list(filter(None, pool.map(lambda key: attempt(step, key), keys)))
            done, failed = done + len(keys) - len(problems), failed + len(problems)
            for problem in problems: print(failure, problem)
    return done, failed

copied, failed = for_all(source, copy, "not copied:")
print(copied, "keys copied,", failed, "not copied")
if "--delete" in sys.argv:                              # keys that the source does not have
    failed += for_all(target, prune, "not deleted:")[1]
sys.exit(failed > 0)
