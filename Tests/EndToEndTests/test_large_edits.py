"""Edits of large values in a cluster."""

from http1 import request
from node import own_cluster, until


def test_pipelined_touches_wait_for_the_memory_of_their_predecessors(start):
    options = ("--cluster", own_cluster(), "--expect", "3", "--cores", "1")
    nodes = [start(*options, memory="64MiB", is_ready=False) for _ in range(3)]
    until(lambda: all(node.is_ready() for node in nodes), "the nodes are ready", 30)
    with nodes[0].connect() as client:
        assert {client.call("PUT", f"/k{number}", bytes(900_000)).status for number in range(45)} == {201}
        client.send(b"".join(request("POST", f"/k{number % 10}?op=touch&ttl=1h") for number in range(120)))
        assert {client.response("POST").status for _ in range(120)} == {200}
