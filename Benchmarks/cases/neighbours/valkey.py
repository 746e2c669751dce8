"""The equivalent neighbours of Valkey."""

import itertools
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from harness.clusters import wait_until
from harness.pipelines import command

from ..queues import ValkeyQueue
from .workload import MB, VALUE, Rounds, Session, chunks, disconnect, expect, expiring, names, send_each


def call(session: Session, *words: str | bytes | int) -> Any:
    return session.client.call(command(*words))


def statistic(session: Session, name: str) -> int:
    return int(re.findall(rf"\n{name}:(\d+)", call(session, "INFO").decode())[0])


def mset(keys: list[str], value: str) -> bytes:
    return command("MSET", *(word for key in keys for word in (key, value)))


def store(session: Session, keys: list[str], value: str = VALUE) -> None:
    for chunk in chunks(keys, 5000):
        session.client.call(mset(chunk, value))


def dataset(session: Session) -> None:
    store(session, names(session.sizes.keys))
    for score, keys in enumerate(chunks(names(max(10_000, session.sizes.keys // 10)), 500)):
        call(session, "ZADD", "scores", *(word for key in keys for word in (str(score), key)))


def scan(session: Session, prefix: str) -> Iterator[list[bytes]]:
    cursor = b"0"
    while True:
        cursor, keys = call(session, "SCAN", cursor, "MATCH", f"{prefix}*", "COUNT", 1000)
        yield keys
        if cursor == b"0":
            return


def listing(session: Session, prefix: str, count: int | None) -> Rounds:
    session.load(dataset)
    return session.rounds(lambda: expect("keys", len(set().union(*scan(session, prefix))), count or session.sizes.keys))


def first_page(session: Session, limit: int) -> Rounds:
    session.load(dataset)
    return session.rounds(lambda: expect("keys", len(call(session, "ZREVRANGE", "scores", 0, limit - 1)), limit))


def status(session: Session) -> Rounds:
    return session.pipelined([command("INFO")])


def reports(session: Session) -> Rounds:
    return session.concurrent(command("INFO"), session.sizes.crowd)


def delete_listed(session: Session, count: int) -> None:
    expect("deleted keys", sum(call(session, "DEL", *keys) for keys in scan(session, "old") if keys), count)


def delete_prefix(session: Session) -> Rounds:
    def run() -> None:
        store(session, names(10, "old"))
        delete_listed(session, 10)

    session.load(dataset)
    return session.rounds(run)


def clear(session: Session) -> Rounds:
    while True:
        store(session, names(session.sizes.removals, "old"))
        yield lambda: delete_listed(session, session.sizes.removals)


def expiry(session: Session) -> Rounds:
    def store_until(deadline: float) -> None:
        options = f"{VALUE} PXAT {int(1000 * deadline)}\r\n"
        session.client.pipeline([f"SET {key} {options}".encode() for key in names(session.sizes.removals, "expiring")])

    others = call(session, "DBSIZE")
    return expiring(store_until, lambda: call(session, "DBSIZE") - others)


def full_cache(session: Session) -> Rounds:
    # Only keys with a time to live are evicted, so the measured key stays.
    call(session, "CONFIG", "SET", "maxmemory", f"{session.sizes.cache}mb", "maxmemory-policy", "volatile-lru")
    numbers, put = itertools.count(), command("SET", "large", "v" * session.sizes.evictor * MB)

    def run() -> None:
        session.client.call(put)
        wait_until("eviction", lambda: statistic(session, "current_eviction_exceeded_time") == 0)

    while True:
        evicted = statistic(session, "evicted_keys")
        while statistic(session, "evicted_keys") == evicted:
            session.client.pipeline([
                command("SETEX", key, 3600, 5 * VALUE) for key in names(5000, f"{next(numbers)}-")])
        yield run
        call(session, "DEL", "large")


def on_value(session: Session, name: str, *arguments: str | int, size: int = MB, clients: int = 50) -> Rounds:
    put = command("SET", "large", "v" * size)
    session.client.call(put)
    return session.concurrent(put if name == "SET" else command(name, "large", *arguments), clients)


def on_hash(session: Session, name: str, *arguments: int, clients: int = 1, pipelined: bool = False) -> Rounds:
    call(session, "HSET", "document", "n", 0, *(word for key in names(10_000) for word in (key, VALUE)))
    operation = command(name, "document", "n", *arguments)
    if pipelined:
        return session.pipelined([operation] * session.sizes.depth)
    return session.concurrent(operation, clients)


def plain(session: Session, name: str, *arguments: str) -> Rounds:
    store(session, names(10_000), "1")
    return session.pipelined([command(name, key, *arguments) for key in names(10_000)])


def batch_get(session: Session) -> Rounds:
    store(session, names(10_000), 10 * VALUE)
    return session.pipelined([command("MGET", *names(10_000))])


def batch_put(session: Session, count: int, size: int) -> Rounds:
    return session.pipelined([mset(names(count), "v" * size)])


@contextmanager
def watching(session: Session, prefixes: list[str]) -> Iterator[list[Any]]:
    with session.connections(len(prefixes)) as clients:
        send_each(clients, [command("PSUBSCRIBE", f"{prefix}*") for prefix in prefixes])
        for client in clients:
            client.receive()
        yield clients


def watched_puts(session: Session, is_shared: bool) -> Rounds:
    keys = names(1) * session.sizes.crowd if is_shared else names(session.sizes.crowd)
    with watching(session, keys) as clients:
        watchers = itertools.cycle(zip(keys, clients))

        def run() -> None:
            key, watcher = next(watchers)
            call(session, "PUBLISH", key, VALUE)
            for client in clients if is_shared else [watcher]:
                client.receive()

        yield from session.rounds(run)


def watchers_disconnect(session: Session) -> Rounds:
    while True:
        with watching(session, names(session.sizes.crowd)) as clients:
            yield lambda: disconnect(clients)


def long_polls(session: Session) -> Rounds:
    with session.connections(session.sizes.crowd) as clients:
        send_each(clients, [command("BLPOP", key, 0) for key in names(len(clients), "polled")])
        wait_until("blocked clients", lambda: statistic(session, "blocked_clients") == len(clients))
        yield from session.pipelined([command("SET", "other", VALUE)])


def capped_appends(session: Session) -> Rounds:
    appends = [command("XADD", log, "MAXLEN", 1, "*", "value", VALUE) for log in names(session.sizes.crowd, "log")]
    session.client.pipeline(appends)
    repeated = itertools.cycle(appends[:100])
    return session.rounds(lambda: session.client.call(next(repeated)))


def log_pages(session: Session) -> Rounds:
    session.client.pipeline([command("XADD", "paged", "*", "value", VALUE)] * 5000)
    return session.rounds(
        lambda: expect("messages", len(call(session, "XRANGE", "paged", "-", "+", "COUNT", 1000)), 1000))


def busy_queue(session: Session, batch: int) -> Rounds:
    with closing(ValkeyQueue(session.cluster)) as queue:
        while True:
            yield lambda: queue.work(batch, session.sizes.seconds)
