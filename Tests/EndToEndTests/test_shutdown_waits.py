"""Requests that wait when their node stops get a response, and don't delay its exit."""

from contextlib import ExitStack

import pytest

from http1 import request
from node import until

HOSTS = 3
# Far longer than the tests wait for the exit.
LIMITS = {"shutdownTimeout": 600_000}


def begin(stack, node, targets):
    """Sends each request on a connection of its own, behind one whose response shows that the node has read it."""
    connections = [stack.enter_context(node.connect()) for _ in targets]
    for connection, target in zip(connections, targets):
        connection.send(request("GET", "/livez") + request("GET", target))
    for connection in connections:
        assert connection.response().status == 200
    return connections


def assert_retriable(connection):
    with connection:
        response = connection.response()
    if response.status == 200:
        assert response.json()["messages"] == []
    else:
        response.problem(503)
        assert response.header("retry-after")


@pytest.mark.both_backends
def test_a_lone_node_ends_all_waits(start):
    node = start("--cores", "2", limits=LIMITS)
    assert node.call("PUT", "/first", "1").status == 201
    with ExitStack() as stack:
        polls = begin(stack, node, [f"{path}{n}?wait=10m" for path in ("/key", "/v1/logs/log") for n in range(8)])
        [worker] = begin(stack, node, ["/v1/maps/default?handle=job&wait=10m"])
        node.process.terminate()
        for poll in polls:
            assert_retriable(poll)
        assert worker.response().status == 204
    assert node.wait() == 0


@pytest.mark.parametrize("stopped", [1, 3])
def test_members_end_their_own_and_relayed_polls(cluster, stopped):
    nodes = cluster.start(None, "--expect", "3", limits=LIMITS)
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    assert nodes[0].call("PUT", "/first", "1").status == 201
    with ExitStack() as stack:
        polls = begin(stack, nodes[0], [f"{path}{n}?wait=10m" for path in ("/key", "/v1/logs/log") for n in range(12)])
        others = begin(stack, nodes[2], [f"/other{n}?wait=10m" for n in range(12)])
        for node in nodes[:stopped]:
            node.process.terminate()
        for poll in polls:
            assert_retriable(poll)
        for n, poll in enumerate(others):
            if stopped == 3:
                assert_retriable(poll)
            else:
                # The clients of a node that stays keep waiting, whoever owned their keys.
                until(lambda n=n: nodes[1].call("PUT", f"/other{n}", "new").status < 300, "the key is written")
                assert poll.response().body == b"new"
    assert [node.wait() for node in nodes[:stopped]] == [0] * stopped
