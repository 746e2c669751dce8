"""A conditional PUT with `wait` is a fair lock."""

import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from http1 import Connection, Response
from maps import configure, settled_nodes
from node import Node, until
from queues import owner, waiting

ABSENT = {"If-None-Match": "*"}


@pytest.fixture(scope="module", params=[1, 3, pytest.param(6, marks=pytest.mark.extended)])
def nodes(io: str, request: pytest.FixtureRequest) -> Iterator[list[Node]]:
    with settled_nodes(io, request.param) as started:
        yield started


@pytest.fixture
def lock(map_path: str) -> str:
    return f"{map_path}/lock"


def acquire(client: Node | Connection, lock: str, ttl: str = "1m") -> Response:
    response = client.call("PUT", f"{lock}?ttl={ttl}&wait=15s", b"holder", ABSENT)
    assert response.status == 201, response.body
    return response


def release(client: Node | Connection, lock: str, grant: Response) -> None:
    assert grant.status == 201, grant.body
    assert client.call("DELETE", lock, None, {"If-Match": grant.header("etag")}).status == 204


def enqueue(node: Node, lock: str, name: bytes = b"waiter") -> Connection:
    return waiting(node, "PUT", f"{lock}?ttl=1m&wait=30s", name, ABSENT)


@pytest.mark.parametrize("seconds", [0, pytest.param(5, marks=pytest.mark.extended)])
def test_waiters_are_served_in_order(nodes: list[Node], lock: str, seconds: int) -> None:
    grant = acquire(nodes[0], lock)
    waiters = [enqueue(node, lock, b"%d" % n) for n, node in enumerate((nodes * 6)[:6])]
    assert not waiters[0].readable(seconds)
    for number, waiter in enumerate(waiters):
        release(nodes[0], lock, grant)
        with waiter:
            grant = waiter.response()
        assert nodes[-1].call("GET", f"{lock}?read=linearizable").body == b"%d" % number


@pytest.mark.parametrize("settings", [{}, {"mode": "atomic"}, {"mode": "cache"}, {"lease": True}], ids=str)
def test_an_expired_lock_passes_to_the_waiter(nodes: list[Node], map_path: str, lock: str, settings: dict) -> None:
    configure(nodes[0], map_path, **settings)
    old = acquire(nodes[0], lock, "150ms")
    new = acquire(nodes[-1], lock)
    nodes[0].call("POST", f"{lock}?op=touch&ttl=1m", b"", {"If-Match": old.header("etag")}).problem(412)
    release(nodes[0], lock, new)


def test_32_clients_exclude_each_other_with_two_requests_per_turn(nodes: list[Node], lock: str) -> None:
    def work(node: Node) -> None:
        with node.connect() as client:
            for _ in range(5):
                grant = acquire(client, lock)
                count = int(client.call("GET", f"{lock}-count?read=linearizable").body)
                client.call("PUT", f"{lock}-count", b"%d" % (count + 1))
                release(client, lock, grant)

    nodes[0].call("PUT", f"{lock}-count", "0")
    with ThreadPoolExecutor(32) as pool:
        list(pool.map(work, (nodes * 32)[:32]))
    assert nodes[0].call("GET", f"{lock}-count?read=linearizable").body == b"160"


@pytest.mark.both_backends
def test_waiters_that_disconnect_or_time_out_get_nothing(nodes: list[Node], lock: str) -> None:
    grant = nodes[0].call("PUT", lock, "without wait", ABSENT)
    for node in nodes:
        enqueue(node, lock).close()
        node.call("PUT", f"{lock}?ttl=1m&wait=20ms", "late", ABSENT).problem(412)
    with enqueue(nodes[0], lock) as waiter:
        release(nodes[0], lock, grant)
        release(nodes[0], lock, waiter.response())


def test_a_repeated_request_gets_its_grant_but_not_its_timeout(nodes: list[Node], lock: str) -> None:
    attempt = ("PUT", f"{lock}?ttl=1m&wait=20ms", "ada", ABSENT | {"Idempotency-Key": lock})
    grant = acquire(nodes[0], lock)
    nodes[0].call(*attempt).problem(412)
    release(nodes[0], lock, grant)
    grant = nodes[0].call(*attempt)
    assert {(each.status, each.header("etag")) for each in (node.call(*attempt) for node in nodes)} == {
        (201, grant.header("etag"))}


def test_a_grant_is_not_replayed_while_another_client_holds_the_lock(nodes: list[Node], lock: str) -> None:
    attempt = ("PUT", f"{lock}?ttl=50ms&wait=20ms", "ada", ABSENT | {"Idempotency-Key": lock})
    assert nodes[0].call(*attempt).status == 201
    acquire(nodes[0], lock)
    nodes[0].call(*attempt).problem(412)


def test_bad_waits_are_refused_and_store_nothing(nodes: list[Node], map_path: str, lock: str) -> None:
    node = nodes[0]
    for query, headers in [("wait=1s", ABSENT), ("wait=1s&ttl=1m", {}), ("wait=x&ttl=1m", ABSENT),
                           ("wait=1s&ttl=1m", {"If-None-Match": '"1-1-1"'}), ("wait=1s&ttl=1m&at=/a", ABSENT),
                           ("wait=1s&ttl=1m", ABSENT | {"If-Match": "*"})]:
        node.call("PUT", f"{lock}?{query}", "1", headers).problem(400)
    for size in 4097, 300_000:
        node.call("PUT", f"{lock}?wait=1s&ttl=1m", "x" * size, ABSENT).problem(413)
    assert node.call("PUT", f"{lock}?wait=1s&ttl=1m", "x" * 4096, ABSENT).status == 201
    configure(node, map_path, mode="checked")
    node.call("PUT", f"{lock}?wait=1s&ttl=1m", "1", ABSENT).problem(400)


@pytest.mark.parametrize("number", [signal.SIGKILL, pytest.param(signal.SIGTERM, marks=pytest.mark.extended)])
def test_holder_and_waiters_outlive_the_owner(io: str, lock: str, number: int) -> None:
    with settled_nodes(io, 3) as started:
        victim = owner(started, lock)
        others = [node for node in started if node is not victim]
        grant = acquire(others[0], lock)
        with enqueue(victim, lock):
            waiters = [enqueue(node, lock) for node in others * 2]
            victim.send_signal(number)
            victim.wait()
        until(lambda: others[0].call("GET", f"{lock}?read=linearizable").body == b"holder", "there is a new owner")
        while waiters:
            assert [each.response() for each in waiters if each.readable(0.01)] == []
            release(others[0], lock, grant)
            with until(lambda: next((each for each in waiters if each.readable(0)), None), "a grant") as winner:
                grant = winner.response()
                waiters.remove(winner)
        release(others[0], lock, grant)
