"""The hit ratio of a full cache, compared with Valkey and memcached at equal resident memory.

The client reads keys, and writes those that it misses. The second half of each trace counts.
"""

import random
import re
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import count, islice
from typing import Any

from harness import clusters, machine, servers
from harness.results import Result, Samples, at_least

MEAN_VALUE = 1000
DEPTH = 200


def zipf(capacity: int, chance: random.Random) -> Iterator[int]:
    """Exponent 0.9, over ten times as many keys as fit."""
    scale = (10 * capacity) ** 0.1 - 1
    while True:
        yield int((1 + chance.random() * scale) ** 10)


def scans(capacity: int, chance: random.Random) -> Iterator[int]:
    popular, unique = zipf(capacity, chance), count(10 * capacity)
    while True:
        yield from islice(popular, 2 * capacity)
        yield from islice(unique, capacity // 2)


def recency(capacity: int, chance: random.Random) -> Iterator[int]:
    """A quarter of the requests are for new keys. Interest in a key declines exponentially."""
    for newest in count(100 * capacity):
        yield newest
        for _ in range(3):
            yield newest - int(chance.expovariate(2 / capacity))


TRACES = {"Zipf": zipf, "Zipf with scans": scans, "recency": recency}
VALUES = {"1 kB": [b"x" * MEAN_VALUE], "0.1–4 kB": [b"x" * int(100 * 37 ** (step / 100)) for step in range(101)]}


@dataclass
class Protocol:
    """Request templates, and a pattern that matches once per response, with a group that is set for a hit."""

    get: bytes
    put: bytes
    response: bytes


PROTOCOLS = {
    "http": Protocol(b"GET /%012d HTTP/1.1\r\nHost: k\r\n\r\n",
                     b"PUT /%012d HTTP/1.1\r\nHost: k\r\nContent-Length: %d\r\n\r\n%s", rb"HTTP/1.1 (?:(200)|...)"),
    "redis": Protocol(b"GET %012d\r\n", b"*3\r\n$3\r\nSET\r\n$12\r\n%012d\r\n$%d\r\n%s\r\n", rb"\$(\d)|\$-|\+OK|-OOM"),
    "memcached": Protocol(b"mg %012d\r\n", b"ms %012d %d\r\n%s\r\n", rb"(HD)|EN|NS|SERVER_"),
}


def exchange(connection: socket.socket, protocol: Protocol, requests: list[bytes]) -> list[bool]:
    connection.sendall(b"".join(requests))
    hits: list[bool] = []
    rest = b""
    while len(hits) < len(requests):
        if not (received := connection.recv(1 << 20)):
            raise ConnectionError("the server closed the connection")
        text, end = rest + received.translate(None, b"x"), 0
        for match in re.finditer(protocol.response, text):
            hits.append(bool(match[1]))
            end = match.end()
        rest = text[end:]
    return hits


def replay(server: Any, trace: Iterator[int], requests: int, values: list[bytes]) -> tuple[float, float]:
    """Returns the hit ratio in percent, and the resident MiB of the largest process."""
    protocol, rounds, hits = PROTOCOLS[server.url.split(":")[0]], requests // DEPTH // 2, 0
    with socket.create_connection(("127.0.0.1", server.port), 60) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for number in range(2 * rounds):
            keys = list(islice(trace, DEPTH))
            found = exchange(connection, protocol, [protocol.get % key for key in keys])
            hits += sum(found) if number >= rounds else 0
            missed = {key: values[key % len(values)] for key, hit in zip(keys, found) if not hit}
            exchange(connection, protocol, [protocol.put % (key, len(value), value) for key, value in missed.items()])
    return 100 * hits / (rounds * DEPTH), max(machine.resident_bytes(pid) for pid in server.pids) / (1 << 20)


def valkey(policy: str, mebibytes: int) -> Any:
    return servers.valkey(options=["--maxmemory", f"{mebibytes}mb", "--maxmemory-policy", policy])


SERVERS: dict[str, Callable[[int], Any]] = {
    "Valkey LRU": partial(valkey, "allkeys-lru"),
    "Valkey LFU": partial(valkey, "allkeys-lfu"),
    "memcached": lambda limit: servers.memcached(1, machine.SERVER_CORE, limit),
    "kvd": lambda limit: servers.kvd(memory=f"{limit}MiB", options=["--evict", "lru"]),
    "kvd, 3 nodes": lambda limit: clusters.kvd_nodes(memory=f"{limit}MiB", options=["--evict", "lru"]),
}


def measure(name: str, resident: int, values: list[bytes], length: int) -> dict[str, tuple[float, float]]:
    """Replays each trace with a limit at which the server has so many resident MiB, within 1 %.

    A run that misses that size only corrects the limit. `length` is the number of requests per key that fits."""
    capacity, limit, results = (resident << 20) // MEAN_VALUE, resident * 19 // 20 - 14, {}
    for title, trace in TRACES.items():
        for _ in range(4):
            with SERVERS[name](max(16, limit)) as server:
                results[title] = replay(server, trace(capacity, random.Random(1)), length * capacity, values)
            error = resident - results[title][1]
            if abs(error) <= resident / 100 or limit <= 16:
                break
            limit += round(error)
    return results


class HitRatio:
    name = "hit-ratio"
    title = "Hit ratio of a full cache, and resident MiB"

    def run(self, options: Any) -> Result:
        names = [name for name in SERVERS if options.has(name)]
        result = Result(self.title, ["MiB", "values", "trace", *names])
        for resident in options.pick([128, 1024], [128], [20]):
            for sizes, values in islice(VALUES.items(), options.pick(None, None, 1)):
                measured = {name: measure(name, resident, values, options.pick(10, 10, 1)) for name in names}
                for trace in TRACES:
                    cells = {name: traces[trace] for name, traces in measured.items()}
                    result.rows.append(
                        [str(resident), sizes, trace, *(f"{hits:.1f} % ({used:.0f})" for hits, used in cells.values())])
                    others = [hits for name, (hits, _) in cells.items() if not name.startswith("kvd")]
                    result.bars += [
                        at_least(f"hit ratio against the best other: {name}, {resident} MiB, {sizes}, {trace}",
                                 Samples([hits / max(others)]), 1)
                        for name, (hits, _) in cells.items() if others and name.startswith("kvd")]
        return result


CASES = [HitRatio()]
