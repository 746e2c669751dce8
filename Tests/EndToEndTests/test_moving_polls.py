"""Long polls whose keys get a new owner while they wait."""

from contextlib import ExitStack

import pytest

from http1 import request
from node import until

HOSTS = 5
PATHS = [f"/key{number}" for number in range(600)]


def owners(node):
    return [node.call("GET", f"/v1/ring?key={path[1:]}").json()["owner"] for path in PATHS]


@pytest.mark.extended
def test_long_polls_keep_waiting_while_nodes_join(cluster):
    hosts = cluster.network.hosts
    nodes = cluster.start(hosts[:3], "--expect", "3", "--cores", "4")
    cluster.until_in_step(nodes)
    revisions = [nodes[0].call("PUT", f"{path}?w=all", b"old").etag for path in PATHS]
    with ExitStack() as stack:
        polls = [stack.enter_context(nodes[number % 3].connect()) for number in range(len(PATHS))]
        for poll, path, revision in zip(polls, PATHS, revisions):
            # The response to the first request shows that the node has read the poll.
            poll.send(request("GET", "/livez") + request("GET", f"{path}?wait=10m", None, {"If-None-Match": revision}))
            assert poll.response().status == 200
        for host in hosts[3:]:
            nodes += cluster.start([host], "--cores", "4")
            until(lambda: cluster.is_balanced(nodes), "the new node has its share", 30)
            cluster.until_in_step(nodes)
        assert {"n4", "n5"} <= set(owners(nodes[0]))
        for path in PATHS:
            assert nodes[0].call("PUT", path, b"new").status == 200
        responses = [poll.response() for poll in polls]
    assert [(path, each.status) for path, each in zip(PATHS, responses) if each.body != b"new"] == []
