"""Requests for queues keep to the budget of a turn and to the memory for responses."""

import json
from collections.abc import Iterator

import pytest

from data_directories import metric
from http1 import Response, request
from maps import call, settled_nodes
from node import Node, until
from queues import Queue

JOB = "x" * 300_000


@pytest.fixture(scope="module")
def single(io: str) -> Iterator[Node]:
    with settled_nodes(io, 1, "--cores", "1") as (node,):
        yield node


@pytest.fixture(scope="module")
def tight(io: str) -> Iterator[list[Node]]:
    """Nodes with memory for the responses of a few jobs."""
    with settled_nodes(io, 3, "--cores", "1", limits={"collectedBytes": 1 << 20, "unsentBytes": 4 << 20}) as nodes:
        yield nodes


def pipelined(node: Node, message: bytes, count: int) -> list[Response]:
    with node.connect() as client:
        client.send(message * count)
        return [client.response() for _ in range(count)]


def turns(node: Node, message: bytes, count: int, status: int) -> float:
    before = metric(node, "kvd_turns_total")
    assert {response.status for response in pipelined(node, message, count)} == {status}
    return metric(node, "kvd_turns_total") - before


def with_dead_letter(node: Node) -> Queue:
    queue = Queue(node).configure(attempts=1, trim=True)
    queue.add([JOB])
    queue.drain("retry")
    return queue


def test_large_pages_of_dead_letters_take_a_turn_each(single: Node) -> None:
    with single.connect() as client:
        target = with_dead_letter(single).target
        before = metric(single, "kvd_turns_total")
        # HEAD does the same work, without the turns that sending the pages would take.
        client.send(request("HEAD", f"{target}&state=dead") * 30)
        assert {client.response("HEAD").status for _ in range(30)} == {200}
        assert metric(single, "kvd_turns_total") - before >= 30


def log_responses(node: Node) -> int:
    lines = node.call("GET", "/metrics").body.decode().splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith('kvd_requests_total{route="log"'))


def test_unsent_pages_of_dead_letters_are_bounded(tight: list[Node]) -> None:
    queue = with_dead_letter(tight[0])
    for number, node in enumerate(tight):
        with node.connect() as client:
            # The long poll keeps the responses behind it in memory.
            client.send(request("GET", f"/gate{number}?wait=1m"))
            for _ in range(8):
                before = log_responses(node)
                client.send(request("GET", f"{queue.target}&state=dead"))
                until(lambda node=node, before=before: log_responses(node) > before, "the response is ready")
            assert node.call("GET", queue.target).status == 200
            node.call("PUT", f"/gate{number}", "open")
            assert {client.response().status for _ in range(9)} == {200, 503}


def test_takes_behind_a_waiting_take_use_up_no_attempts(tight: list[Node]) -> None:
    empty, queue = Queue(tight[0]).configure(), Queue(tight[0]).configure(attempts=1)
    for node in tight:
        for _ in range(6):
            queue.add([JOB])
        with node.connect() as client:
            client.send(request("POST", f"{empty.target}&op=take&wait=1m", b"")
                        + request("POST", f"{queue.target}&op=take", b"") * 6)
            assert {queue.at(node).figures() for _ in range(10)} == {(6, 0, 0)}
            empty.add([JOB])
            responses = [client.response() for _ in range(7)]
        assert {response.status for response in responses} == {200}
        queue.update("done", [response.json()["messages"][0] for response in responses[1:]])


def test_pipelined_requests_do_not_overtake_a_waiting_put(single: Node) -> None:
    single.call("PUT", "/lock?ttl=300ms", "old")
    with single.connect() as client:
        client.send(request("PUT", "/lock?ttl=1h&wait=1m", b"new", {"If-None-Match": "*"})
                    + request("GET", "/lock") + request("DELETE", "/lock"))
        assert (client.response().status, client.response().body, client.response().status) == (201, b"new", 204)
    single.call("GET", "/lock").problem(404)


def test_large_settings_are_not_parsed(single: Node) -> None:
    queue = Queue(single)
    for target in queue.path, queue.target:
        single.call("PUT", target, json.dumps(dict.fromkeys(range(10_000)))).problem(413)
        single.call("PUT", target, json.dumps(dict.fromkeys(range(100)))).problem(400)


def test_appends_that_consult_many_groups_yield(single: Node) -> None:
    queue = Queue(single)
    for number in range(32):
        Queue(single, queue.log, f"g{number}").configure()
    call(single, "PUT", queue.path, '{"keep":{"messages":1}}')
    queue.add("a")
    assert turns(single, request("POST", queue.path, b"x"), 600, 429) >= 25


def test_an_append_stays_behind_one_that_waits_for_the_next_turn(single: Node) -> None:
    path = Queue(single).path
    plain, lines = request("POST", path, b"x"), request("POST", f"{path}?split=lines", b"x\n" * 1000)
    with single.connect() as client:
        client.send(plain + lines * 2 + plain)
        assert [client.response().json().get("position") for _ in range(4)] == [1, None, None, 2002]
