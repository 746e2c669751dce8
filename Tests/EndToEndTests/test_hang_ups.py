"""Requests that wait are released when their clients go, and still answered when a client only half-closes."""

import re
import socket
import struct

import pytest

from http1 import request
from node import until
from streams import nodes

LIMITS = {"halfCloseTimeout": 300, "writeTimeout": 2000, "pipelinedRequests": 8}
POLLS = [*(f"/key-{n}?wait=1h" for n in range(8)), *(f"/v1/logs/log-{n}?wait=1h" for n in range(8))]


def gauge(node, name):
    text = node.call("GET", "/metrics").body.decode()
    return sum(int(number) for number in re.findall(rf"^{name}(?:\{{.*\}})? (\d+)$", text, re.MULTILINE))


def pending(members):
    return sum(gauge(node, "kvd_answers_waiting") for node in members)


def hang_up(connection, how):
    if how == "reset":
        connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


@pytest.mark.extended
@pytest.mark.parametrize("how", ["close", "reset"])
@pytest.mark.parametrize("depth", [1, 20], ids=["single", "paused"])
def test_long_polls_are_released(start, how, depth):
    node = start("--cores", "2", limits=LIMITS)
    idle = gauge(node, "kvd_connections")
    connections = []
    for target in [*POLLS, "/v1/maps/jobs?handle=order&wait=1h"]:
        connections.append(node.connect())
        connections[-1].send(request("GET", target) * depth)
    until(lambda: pending([node]) >= len(connections) * min(depth, 8), "all requests wait")
    for connection in connections:
        hang_up(connection, how)
    until(lambda: gauge(node, "kvd_connections") <= idle and not pending([node]), "nothing is left of them", 30)


def test_the_owner_releases_polls_that_another_node_relayed(io):
    with nodes(io, 2, limits=LIMITS) as (members, _):
        connections = [members[0].connect() for _ in POLLS]
        for connection, target in zip(connections, POLLS, strict=True):
            connection.send(request("GET", target))
        until(lambda: pending(members[:1]) >= len(POLLS) and pending(members[1:]), "polls wait on both nodes")
        for connection in connections:
            connection.close()
        until(lambda: not pending(members), "no node keeps them", 30)


def test_a_client_that_half_closes_gets_the_change(start):
    node = start(limits={"halfCloseTimeout": 60_000})
    with node.connect() as connection:
        connection.send(request("GET", "/lamp?wait=1h"))
        connection.half_close()
        until(lambda: pending([node]), "it waits")
        node.call("PUT", "/lamp", "on")
        assert connection.response().body == b"on"


def test_a_client_that_half_closes_gets_the_response_of_a_timeout(start):
    node = start(limits=LIMITS)
    node.call("PUT", "/lamp", "on")
    etag = node.call("GET", "/lamp").header("ETag")
    with node.connect() as connection:
        connection.send(request("GET", "/lamp?wait=1h", headers={"If-None-Match": etag}) + request("GET", "/lamp"))
        connection.half_close()
        assert [connection.response().status for _ in range(2)] == [304, 200]
