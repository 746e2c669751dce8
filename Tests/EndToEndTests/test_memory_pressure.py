"""Thousands of clients that each take little do not exhaust the memory of a full node."""

import resource
from collections import Counter
from contextlib import ExitStack

import pytest

from buffers import PATHS, full_node, peak_bytes, send_until_stalled
from http1 import request
from node import until
from pipelines import get_all, statuses

pytestmark = pytest.mark.extended
BOUND = int(1.15 * (128 << 20)) + (64 << 20)


@pytest.fixture(autouse=True)
def many_descriptors():
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def peak_with_stalled_clients(node, count, data):
    with ExitStack() as stack:
        clients = [stack.enter_context(node.connect(receive_buffer=4096)).socket for _ in range(count)]
        for client in clients:
            client.setblocking(False)
        send_until_stalled(node, dict.fromkeys(clients, memoryview(data)))
        assert set(get_all(node, PATHS)) == {200}, "other clients are served"
        return peak_bytes(node)


@pytest.mark.parametrize("cores, count, data", [
    pytest.param(1, 4000, request("PUT", "/k", bytes(30_000))[:-100], id="incomplete uploads"),
    pytest.param(8, 4000, request("GET", "/k", None, {"Padding": "p" * 30_000})[:-100], id="incomplete heads"),
    pytest.param(8, 6000, request("GET", f"/{'k' * 8000}?wait=30s"), id="long polls"),
    pytest.param(8, 3000, request("GET", f"/{'k' * 8000}?wait=30s") * 10, id="pipelined long polls"),
    pytest.param(8, 2000, request("GET", "/v1/watch"), id="watchers")])
def test_many_stalled_clients_stay_within_the_bound(start, cores, count, data):
    assert peak_with_stalled_clients(full_node(start, cores), count, data) < BOUND


def send_from_many(stack, node, count, data):
    # The node serves all of them in turns, so even the first may wait for many seconds of its CPU time.
    clients = [stack.enter_context(node.connect(timeout=90)) for _ in range(count)]
    for client in clients:
        client.send(data)
    return clients


def test_watchers_that_wait_for_the_node_are_not_disconnected(start):
    node = full_node(start, 8)
    with ExitStack() as stack:
        for client in send_from_many(stack, node, 1000, request("GET", "/v1/watch?map=m&prefix=499&values=false")):
            head = client.head()
            assert head.status == 200 and b"event: put\n" in client.stream(head)
        assert peak_bytes(node) < BOUND


def test_one_message_for_many_long_polls_stays_within_the_bound(start):
    node = full_node(start, 8)
    assert node.call("DELETE", "/v1/maps/m/large").status == 204, "space for the message"
    with ExitStack() as stack:
        clients = send_from_many(stack, node, 8000, request("GET", "/v1/logs/l?from=501&wait=60s"))
        send_until_stalled(node, {})
        until(lambda: node.call("POST", "/v1/logs/l", b"m" * 15_000).status == 201, "the message is appended")
        statuses = Counter(client.response().status for client in clients)
        assert statuses[200] > 2000 and set(statuses) <= {200, 503}
        assert peak_bytes(node) < BOUND


def test_a_node_that_is_full_of_small_logs_stays_within_the_bound(start):
    node = start("--cores", "2", memory="256MiB")
    for first in range(0, 1_000_000, 1000):
        appends = (request("POST", f"/v1/logs/{number:0200}", b"m") for number in range(first, first + 1000))
        if set(statuses(node, appends)) == {507}:
            break
    assert 100_000 < first < 900_000
    assert peak_bytes(node) < int(1.15 * (256 << 20)) + (44 << 20)
