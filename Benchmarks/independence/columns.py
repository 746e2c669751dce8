"""The dimensions of unrelated state. Where possible, that state is in the maps that the rows use."""

import time
from collections.abc import Callable
from dataclasses import dataclass

from harness import scripted

from .node import TIMEOUT, TOKEN, Node
from .rows import ATOMIC, LISTED, MAP

Growth = Callable[[Node, range], None]


@dataclass(frozen=True)
class Column:
    """`size` is N. `grow` adds the items with the given numbers."""

    size: int
    grow: Growth
    has_tokens: bool = False


def stored(method: str, target: str, body: str, depth: int = 100) -> Growth:
    def grow(node: Node, numbers: range) -> None:
        node.pipeline((node.request(method, target.format(number), body) for number in numbers), depth)

    return grow


def logs(node: Node, numbers: range) -> None:
    """Every tenth log has retention limits."""
    stored("POST", "/v1/logs/other{}", "v")(node, numbers)
    stored("PUT", "/v1/logs/other{}", '{"keep":{"messages":20,"age":"1h"}}')(node, numbers[::10])


def clients(target: str, is_stream: bool = False, is_poll: bool = False, method: str = "GET",
            fields: str = "") -> Growth:
    def grow(node: Node, numbers: range) -> None:
        for start in range(0, len(numbers), 50):
            added = [node.add_bystander(target.format(number), is_stream, method, fields)
                     for number in numbers[start:start + 50]]
            if not is_poll:
                for connection in added:
                    connection.receive()
            # Connections are accepted in order, so this waits for the listen queue to drain.
            scripted.send(node.server.port, [node.request("GET", "/livez")])

    return grow


def groups(node: Node, numbers: range) -> None:
    """Each group has a log of its own, and a waiting take."""
    stored("PUT", "/v1/logs/other{}?group=workers", "{}")(node, numbers)
    clients("/v1/logs/other{}?group=workers&op=take&wait=1h", is_poll=True, method="POST")(node, numbers)


def locks(node: Node, numbers: range) -> None:
    """Each lock has a holder and a waiter."""
    stored("PUT", MAP + "/other{}?ttl=2h", "holder")(node, numbers)
    clients(MAP + "/other{}?ttl=2h&wait=1h", is_poll=True, method="PUT", fields="If-None-Match: *\r\n")(node, numbers)


def tokens(node: Node, numbers: range) -> None:
    """Replaces the token file, and waits for the reload. The client's token is in the middle of the file."""
    others = [f"{number:0{len(TOKEN)}}" for number in range(numbers.stop - 1)]
    middle = len(others) // 2
    draft = node.token_file.with_suffix(".new")
    draft.write_text("".join(f"admin {token}\n" for token in [*others[:middle], TOKEN, *others[middle:]]))
    draft.replace(node.token_file)
    probe = scripted.request("GET", f"{MAP}/key", fields=f"Authorization: Bearer {others[-1]}\r\n")
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return node.pipeline([probe])
        except RuntimeError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


# A node has at most 1,024 maps with settings and 1,000 tokens, and keeps counters for 4,096 maps.
COLUMNS = {
    "keys": Column(10_000, stored("PUT", MAP + "/other{}", "v")),
    "expiring-keys": Column(10_000, stored("PUT", MAP + "/other{}?ttl=2h", "v")),
    "listed-keys": Column(10_000, stored("PUT", LISTED + "/other{}", "1")),
    "maps": Column(400, stored("PUT", "/v1/maps/other{}/key", "v")),
    "quotas": Column(100, stored("PUT", "/v1/maps/other{}", '{"ttl":"1h","evict":true,"quota":"1MiB"}', depth=16)),
    "logs": Column(10_000, logs),
    "watchers": Column(1000, clients("/v1/watch?map=plain&prefix=other{}/&from=now", is_stream=True)),
    "watched-maps": Column(100, clients("/v1/watch?map=other{}&from=now", is_stream=True)),
    "polls": Column(1000, clients(MAP + "/other{}?wait=1h", is_poll=True)),
    "atomic-polls": Column(1000, clients(ATOMIC + "/other{}?wait=1h", is_poll=True)),
    "log-polls": Column(1000, clients("/v1/logs/other{}?wait=1h", is_poll=True)),
    "log-streams": Column(1000, clients("/v1/logs/other{}", is_stream=True)),
    "groups": Column(50, groups),
    "locks": Column(100, locks),
    "connections": Column(1000, clients(MAP + "/key")),
    "tokens": Column(100, tokens, has_tokens=True),
}
