"""The kinds of request. Each row prepares the node, and yields a function that executes one request."""

import json
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial

import frames

from .node import TIMEOUT, Node

Action = Callable[[], object]
# The second argument is the maximum number of calls of the action.
Row = Callable[[Node, int], AbstractContextManager[Action]]

MAP, ATOMIC = "/v1/maps/plain", "/v1/maps/atomic"
# Listings have maps of their own, since an index would change the cost of the other rows' writes.
SMALL, LISTED = "/v1/maps/small", "/v1/maps/listed"
VALUE = "v" * 100


def prepare(node: Node) -> None:
    """Creates the state that the rows share."""
    node.call("PUT", ATOMIC, '{"mode":"atomic"}')
    node.call("PUT", f"{MAP}/key", VALUE)
    node.call("PUT", f"{MAP}/touched", VALUE)
    node.call("PUT", "/v1/logs/capped", '{"keep":{"messages":20}}')
    for log in "capped", "read":
        node.call("POST", f"/v1/logs/{log}?split=lines", "message\n" * 20)
    # A watch enables the change feed, which outlives it. A permanent watcher makes that cost equal at N and 10 N.
    node.add_bystander("/v1/watch?map=plain&prefix=unused&from=now", is_stream=True).receive()


def repeated(method: str, target: str, body: str = "", fields: str = "") -> Row:
    @contextmanager
    def row(node: Node, _: int) -> Iterator[Action]:
        yield lambda: node.call(method, target, body, fields)

    return row


def batch(map_name: str) -> str:
    puts = [{"op": "put", "map": map_name, "key": f"batch{number}", "value": VALUE} for number in range(2)]
    return json.dumps([*puts, {"op": "get", "map": map_name, "key": "batch0"}])


@contextmanager
def insert(node: Node, _: int) -> Iterator[Action]:
    def action() -> None:
        targets.append(f"{MAP}/inserted{len(targets)}")
        node.call("PUT", targets[-1], VALUE)

    targets: list[str] = []
    yield action
    node.pipeline(node.request("DELETE", target) for target in targets)


@contextmanager
def delete(node: Node, count: int) -> Iterator[Action]:
    targets = [f"{MAP}/deleted{number}" for number in range(count)]
    node.pipeline(node.request("PUT", target, VALUE) for target in targets)
    yield lambda: node.call("DELETE", targets.pop())


@contextmanager
def conditional_put(node: Node, _: int) -> Iterator[Action]:
    node.call("GET", f"{MAP}/key")
    yield lambda: node.call("PUT", f"{MAP}/key", VALUE, f"If-Match: {node.client.etag}\r\n")


@contextmanager
def idempotent_put(node: Node, _: int) -> Iterator[Action]:
    yield lambda: node.call("PUT", f"{MAP}/key", VALUE, f"Idempotency-Key: {uuid.uuid4()}\r\n")


@contextmanager
def append(node: Node, _: int) -> Iterator[Action]:
    node.call("PUT", f"{MAP}/appended", VALUE)
    yield lambda: node.call("POST", f"{MAP}/appended?op=append", "v")


@contextmanager
def woken_poll(method: str, target: str, node: Node, _: int) -> Iterator[Action]:
    """A long poll on a key (PUT) or log (POST), and the write that ends it."""
    written = node.call(method, target, VALUE)

    def action() -> None:
        nonlocal written
        if method == "PUT":
            reader.send(node.request("GET", f"{target}?wait=1h", fields=f"If-None-Match: {node.client.etag}\r\n"))
        else:
            reader.send(node.request("GET", f"{target}?wait=1h&from={json.loads(written)['position'] + 1}"))
        node.call("GET", f"{MAP}/key")  # Keeps the write from overtaking the poll.
        written = node.call(method, target, VALUE)
        reader.receive()

    with node.connect() as reader:
        yield action


@contextmanager
def queue_job(node: Node, _: int) -> Iterator[Action]:
    def action() -> None:
        node.call("POST", "/v1/logs/queue", VALUE)
        (message,) = json.loads(node.call("POST", "/v1/logs/queue?group=workers&op=take&wait=1h"))["messages"]
        node.call("POST", f"/v1/logs/queue?done={message['ticket']}")

    node.call("PUT", "/v1/logs/queue?group=workers", '{"trim":true}')
    yield action


@contextmanager
def lock(node: Node, _: int) -> Iterator[Action]:
    """A PUT that waits for a lock, and the DELETE that passes the lock on."""
    def action() -> None:
        waiter.send(node.request("PUT", f"{MAP}/lock?ttl=1h&wait=1h", "holder", "If-None-Match: *\r\n"))
        node.call("GET", f"{MAP}/key")  # Keeps the DELETE from overtaking the PUT.
        node.call("DELETE", f"{MAP}/lock")
        waiter.receive()

    node.call("PUT", f"{MAP}/lock", "holder")
    with node.connect() as waiter:
        yield action


@contextmanager
def delete_prefix(node: Node, _: int) -> Iterator[Action]:
    """Stores three keys, and deletes them by their prefix."""
    def action() -> None:
        node.pipeline(node.request("PUT", f"{LISTED}/deleted{number}", "1") for number in range(3))
        node.call("DELETE", f"{LISTED}?prefix=deleted")

    node.call("GET", f"{LISTED}?prefix=deleted&order=key")  # Builds the index.
    yield action


@contextmanager
def watched_put(node: Node, _: int) -> Iterator[Action]:
    def action() -> None:
        node.call("PUT", f"{MAP}/watched", VALUE)
        watcher.receive_event("put")

    with node.connect() as watcher:
        watcher.send(node.request("GET", "/v1/watch?map=plain&prefix=watched&from=now"))
        watcher.receive()
        watcher.receive_event("mark")
        yield action


@contextmanager
def listing(path: str, query: str, node: Node, _: int) -> Iterator[Action]:
    """A query for ten keys. The first call builds the index, and is not measured."""
    node.pipeline(node.request("PUT", f"{path}/listed{number}", str(number)) for number in range(10))
    yield lambda: node.call("GET", f"{path}?{query}")


@contextmanager
def watch_start(map_name: str, prefix: str, node: Node, count: int) -> Iterator[Action]:
    def action() -> None:
        with node.connect() as watcher:
            watcher.send(node.request("GET", f"/v1/watch?map={map_name}&prefix={prefix}"))
            watcher.receive()
            watcher.receive_event("mark")

    with listing(f"/v1/maps/{map_name}", f"prefix={prefix}&order=key", node, count) as build_index:
        build_index()  # A watch would scan while the index is being built.
        yield action


@contextmanager
def new_connection(node: Node, _: int) -> Iterator[Action]:
    def action() -> None:
        with node.connect() as connection:
            connection.send(node.request("GET", f"{MAP}/key"))
            connection.receive()

    yield action


@contextmanager
def frame(kind: int, value: str, node: Node, _: int) -> Iterator[Action]:
    def action() -> None:
        result = connection.one(kind, b"key", value.encode(), map_name=b"plain")
        if result.status != 200:
            raise RuntimeError(f"an operation failed: {result}")

    address = ("127.0.0.1", node.server.peer_port)
    with frames.FrameConnection(address, timeout=TIMEOUT, token=node.token.encode()) as connection:
        yield action


ROWS: dict[str, Row] = {
    "get": repeated("GET", f"{MAP}/key"),
    "put": repeated("PUT", f"{MAP}/key", VALUE),
    "insert": insert,
    "delete": delete,
    "conditional-put": conditional_put,
    "expiring-put": repeated("PUT", f"{MAP}/expiring?ttl=1h", VALUE),
    "idempotent-put": idempotent_put,
    "increment": repeated("POST", f"{MAP}/counter?op=incr"),
    "append": append,
    "touch": repeated("POST", f"{MAP}/touched?op=touch&ttl=1h"),
    "json-edit": repeated("POST", f"{MAP}/document?op=incr&at=/a/n"),
    "batch": repeated("POST", "/v1/batch", batch("plain")),
    "atomic-batch": repeated("POST", "/v1/batch?atomic=true", batch("atomic")),
    "atomic-put": repeated("PUT", f"{ATOMIC}/key", VALUE),
    "log-append": repeated("POST", "/v1/logs/uncapped", VALUE),
    "capped-append": repeated("POST", "/v1/logs/capped", VALUE),
    "log-read": repeated("GET", "/v1/logs/read?from=5&limit=2"),
    "log-tail": repeated("GET", "/v1/logs/read?from=-2"),
    "woken-poll": partial(woken_poll, "PUT", f"{MAP}/polled"),
    "woken-atomic-poll": partial(woken_poll, "PUT", f"{ATOMIC}/polled"),
    "woken-log-poll": partial(woken_poll, "POST", "/v1/logs/polled"),
    "queue-job": queue_job,
    "lock": lock,
    "byte-range": repeated("GET", f"{MAP}/key", fields="Range: bytes=10-19\r\n"),
    "delete-prefix": delete_prefix,
    "frame-get": partial(frame, frames.GET, ""),
    "frame-put": partial(frame, frames.PUT, VALUE),
    "new-connection": new_connection,
    "watched-put": watched_put,
    "list-map": partial(listing, SMALL, "values=true"),
    "list-prefix": partial(listing, LISTED, "prefix=listed&order=key"),
    "top-ten": partial(listing, LISTED, "order=-value&limit=10"),
    "count": partial(listing, LISTED, "prefix=listed&count=true"),
    "rank": partial(listing, LISTED, "order=-value&before=5/listed5&count=true"),
    "watch-map": partial(watch_start, "small", ""),
    "watch-prefix": partial(watch_start, "listed", "listed"),
}
