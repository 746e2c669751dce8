"""Thousands of clients that each take little do not exhaust the memory of a full node."""

import resource
from contextlib import ExitStack

import pytest

from buffers import PATHS, full_node, peak_bytes, send_until_stalled
from http1 import request
from pipelines import get_all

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
    pytest.param(8, 6000, request("GET", f"/{'k' * 8000}?wait=30s"), id="long polls")])
def test_many_stalled_clients_stay_within_the_bound(start, cores, count, data):
    assert peak_with_stalled_clients(full_node(start, cores), count, data) < BOUND


def test_many_stalled_watchers_are_disconnected_near_the_bound(start):
    """On a busy machine they come within a percent of it. Without eviction they take several times as much."""
    assert peak_with_stalled_clients(full_node(start, 8), 2000, request("GET", "/v1/watch")) < 1.05 * BOUND
