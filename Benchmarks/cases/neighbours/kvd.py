"""The neighbours of kvd."""

import itertools
import json
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any
from urllib.parse import quote

from harness.clusters import wait_until
from harness.load import Load, measure
from harness.scripted import request

from ..queues import BACKLOG, KVDQueue
from .workload import MB, VALUE, Rounds, Session, chunks, disconnect, expect, expiring, names, send_each

# Just under 1 MB.
DOCUMENT = json.dumps({"items": [{"id": number, "name": "abcdefghij", "qty": 1} for number in range(21_000)], "n": 0})
PATCH = json.dumps([{"op": "replace", "path": f"/items/{20 * number}/qty", "value": 2} for number in range(1000)])


def get(session: Session, target: str) -> Any:
    return json.loads(session.client.call(request("GET", target)))


def configure(session: Session, name: str, **settings: object) -> None:
    session.client.call(request("PUT", f"/v1/maps/{name}", json.dumps(settings)))


def statistic(session: Session, name: str, field: str) -> int:
    return sum(entry[field] for entry in get(session, f"/v1/maps?prefix={name}")["maps"])


def batch(operation: str, name: str, keys: list[str], query: str = "", **fields: str) -> bytes:
    shared = json.dumps({"op": operation, "map": name, **fields})[:-1]
    return request("POST", f"/v1/batch{query}", "[" + ",".join(f'{shared},"key":"{key}"}}' for key in keys) + "]")


def store(session: Session, name: str, keys: list[str], value: str = VALUE) -> None:
    for chunk in chunks(keys, MB // (len(value) + 100)):
        session.client.call(batch("put", name, chunk, "?w=all&timeout=30s", value=value))


def warm_up(session: Session) -> None:
    """Waits for all partitions of a new cluster. A large batch could exceed the limit on pending operations."""
    for keys in chunks(names(10_000), 1000):
        store(session, "warm-up", keys, "1")


def owners(session: Session) -> list[tuple[str, int]]:
    return [(partition["owner"], partition["epoch"]) for partition in get(session, "/v1/ring")["partitions"]]


def local_key(session: Session) -> str:
    """The path of a key that the measured node owns, so that this node executes its edits."""
    return f"/{session.cluster.prefix(True)}{0:012}"


def local_atomic_map(session: Session, prefix: str) -> str:
    node = get(session, "/v1/cluster")["node"]["name"]
    for name in names(100, prefix):
        configure(session, name, mode="atomic")
        if get(session, f"/v1/ring?map={name}&key=any")["owner"] == node:
            return name
    raise RuntimeError("the measured node owns no atomic map")


# MARK: Listings


def maps(session: Session) -> None:
    store(session, "large", names(session.sizes.keys))
    store(session, "small", names(10))
    store(session, "default", names(1000))
    for score, keys in enumerate(chunks(names(session.sizes.keys // 10), 500)):
        store(session, "scores", keys, str(score))


def pages(session: Session, query: str) -> Iterator[list[str]]:
    after = ""
    while True:
        page = get(session, f"/v1/maps/{query}{after}")
        yield page["keys"]
        if page["next"] is None:
            return
        after = f"&after={quote(page['next'])}"


def listing(session: Session, query: str, count: int | None) -> Rounds:
    """Lists all pages. Without `count`, they must have as many keys as the large map."""
    session.load(maps)
    return session.rounds(lambda: expect("keys", sum(map(len, pages(session, query))), count or session.sizes.keys))


def first_page(session: Session, query: str, limit: int) -> Rounds:
    session.load(maps)
    return session.rounds(lambda: expect("keys", len(get(session, f"/v1/maps/{query}&limit={limit}")["keys"]), limit))


def atomic_listing(session: Session) -> Rounds:
    name = local_atomic_map(session, "listed")
    store(session, name, names(session.sizes.keys // 10))
    return first_page(session, f"{name}?order=key", 1000)


def status(session: Session) -> Rounds:
    session.load(maps)
    return session.rounds(lambda: [
        session.client.call(request("GET", target)) for target in ("/metrics", "/v1/maps", "/v1/top")])


def reports(session: Session) -> Rounds:
    return session.concurrent(request("GET", "/v1/ring"), session.sizes.crowd)


# MARK: Removals


def delete_listed(session: Session, name: str, count: int) -> None:
    deleted = 0
    for keys in filter(None, pages(session, f"{name}?prefix=old")):
        session.client.call(batch("delete", name, keys))
        deleted += len(keys)
    expect("deleted keys", deleted, count)


def delete_prefix(session: Session) -> Rounds:
    def run() -> None:
        store(session, "large", names(10, "old"))
        delete_listed(session, "large", 10)

    session.load(maps)
    return session.rounds(run)


def clear(session: Session) -> Rounds:
    while True:
        store(session, "cleared", names(session.sizes.removals, "old"))
        yield lambda: delete_listed(session, "cleared", session.sizes.removals)


def clear_on_server(session: Session) -> Rounds:
    def run() -> None:
        response = json.loads(session.client.call(request("DELETE", "/v1/maps/pruned?prefix=old")))
        expect("deleted keys", response["deleted"], session.sizes.removals)

    store(session, "pruned", names(1000))
    while True:
        store(session, "pruned", names(session.sizes.removals, "old"))
        yield run


def expiry(session: Session) -> Rounds:
    def store_until(deadline: float) -> None:
        for keys in chunks(names(session.sizes.removals), 2000):
            ttl = max(1, int(1000 * (deadline - time.time())))
            session.client.call(batch("put", "expiring", keys, value=VALUE, ttl=f"{ttl}ms"))

    return expiring(store_until, lambda: statistic(session, "expiring", "keys"))


def lower_quota(session: Session) -> Rounds:
    quota = 20 * session.sizes.removals

    def run() -> None:
        configure(session, "limited", evict=True, quota=quota)
        wait_until("eviction", lambda: statistic(session, "limited", "bytes") <= 2 * quota)

    while True:
        configure(session, "limited", evict=True)
        store(session, "limited", names(session.sizes.removals))
        yield run


def full_cache(session: Session) -> Rounds:
    def run(put: bytes) -> None:
        before = statistic(session, "cached", "evictions")
        session.client.call(put)
        wait_until("eviction", lambda: statistic(session, "cached", "evictions") > before)

    configure(session, "cached", evict=True)
    numbers = itertools.count()
    while True:
        # Small values replace the large one, so that each round has to evict many keys.
        evicted = statistic(session, "cached", "evictions")
        while statistic(session, "cached", "evictions") == evicted:
            store(session, "cached", names(5000, f"{next(numbers)}-"), 5 * VALUE)
        target = f"/v1/maps/cached/large{next(numbers)}"
        put = request("PUT", f"{target}?w=all", "v" * session.sizes.evictor * MB)
        yield lambda: run(put)
        session.cluster.ask("DELETE", target)


# MARK: Large values and batches


def on_document(session: Session, method: str, query: str, body: str = "", fields: str = "", clients: int = 1,
                pipelined: bool = False) -> Rounds:
    key = local_key(session)
    session.client.call(request("PUT", key, DOCUMENT))
    operation = request(method, key + query, body, fields)
    if pipelined:
        return session.pipelined([operation] * session.sizes.depth)
    return session.concurrent(operation, clients)


def large_value(session: Session, method: str, size: int, clients: int) -> Rounds:
    key = local_key(session)
    put = request("PUT", key, "v" * size)
    session.client.call(put)
    return session.concurrent(put if method == "PUT" else request("GET", key), clients)


def plain(session: Session, method: str, query: str = "", body: str = "") -> Rounds:
    store(session, "plain", names(10_000), "1")
    return session.pipelined([request(method, f"/v1/maps/plain/{key}{query}", body) for key in names(10_000)])


def generated(session: Session, load: Load) -> Rounds:
    """Load from `kvd bench`, which also drives Valkey."""
    while True:
        yield lambda: measure(session.cluster, load, session.sizes.seconds)


def batch_get(session: Session) -> Rounds:
    store(session, "batch", names(10_000), 10 * VALUE)
    return session.pipelined([batch("get", "batch", names(10_000))])


def batch_put(session: Session) -> Rounds:
    return session.pipelined([batch("put", "batch", names(10_000), value=VALUE[:30])])


def atomic_batch(session: Session) -> Rounds:
    name = local_atomic_map(session, "batched")
    return session.pipelined([batch("put", name, names(100), "?atomic=true", value=VALUE)])


# MARK: Watchers, long polls and logs


def start_watches(session: Session, query: str, watchers: int, count: int | None) -> Rounds:
    """Each watcher must get `count` keys, or all scores. `{}` in the query is the watcher's number."""
    def run() -> None:
        with session.connections(watchers) as clients:
            send_each(clients, [request("GET", f"/v1/watch?{query.format(number)}") for number in range(watchers)])
            for client in clients:
                client.head()
                expect("events", client.events_until(b"mark").count(b"event: put"), count or session.sizes.keys // 10)

    session.load(maps)
    return session.rounds(run)


@contextmanager
def watching(session: Session, prefixes: list[str]) -> Iterator[list[Any]]:
    with session.connections(len(prefixes)) as clients:
        for group, chunk in zip(chunks(clients, 200), chunks(prefixes, 200)):
            send_each(group, [request("GET", f"/v1/watch?map=watched&from=now&prefix={prefix}") for prefix in chunk])
            for client in group:
                client.head()
                client.events_until(b"mark")
        yield clients


def watched_puts(session: Session, is_shared: bool) -> Rounds:
    keys = names(1) * session.sizes.crowd if is_shared else names(session.sizes.crowd)
    with watching(session, keys) as clients:
        watchers = itertools.cycle(zip(keys, clients))

        def run() -> None:
            key, watcher = next(watchers)
            session.client.call(request("PUT", f"/v1/maps/watched/{key}", VALUE))
            for client in clients if is_shared else [watcher]:
                client.events_until(b"put")

        yield from session.rounds(run)


def watchers_disconnect(session: Session) -> Rounds:
    while True:
        with watching(session, names(session.sizes.crowd)) as clients:
            yield lambda: disconnect(clients)


def long_polls(session: Session) -> Rounds:
    name, keys = local_atomic_map(session, "polled"), names(session.sizes.crowd)
    put = request("PUT", f"/v1/maps/{name}/other", VALUE)
    with session.connections(len(keys)) as clients:
        send_each(clients, [request("GET", f"/v1/maps/{name}/{key}?wait=60s") for key in keys])
        while True:
            # The latest poll must still be pending. Its response also shows that the node has read the others.
            store(session, name, [keys.pop()])
            expect("polled value", clients.pop().receive(), VALUE.encode())
            yield session.repeat(lambda: session.client.call(put))


def logs(session: Session) -> None:
    targets = names(session.sizes.crowd, "/v1/logs/log")
    session.client.pipeline([request("PUT", target, '{"keep":{"messages":1}}') for target in targets])
    session.client.pipeline([request("POST", target, VALUE) for target in targets])


def capped_appends(session: Session) -> Rounds:
    session.load(logs)
    appends = itertools.cycle(request("POST", target, VALUE) for target in names(100, "/v1/logs/log"))
    return session.rounds(lambda: session.client.call(next(appends)))


def log_pages(session: Session) -> Rounds:
    session.client.call(request("POST", "/v1/logs/paged?split=lines", f"{VALUE}\n" * 5000))
    return session.rounds(lambda: expect("messages", len(get(session, "/v1/logs/paged?limit=1000")["messages"]), 1000))


def busy_queue(session: Session, batch: int) -> Rounds:
    with closing(KVDQueue(session.cluster, BACKLOG)) as queue:
        while True:
            yield lambda: queue.work(batch, session.sizes.seconds)
