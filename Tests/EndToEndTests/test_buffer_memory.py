"""The memory that a full node needs for its clients."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from buffers import HEADROOM, PATHS, full_node, peak_bytes, send_until_stalled
from http1 import request
from pipelines import get_all, metric, put_all, statuses

HOSTS = 3


def batch(keys):
    return request("POST", "/v1/batch", json.dumps([{"op": "get", "map": "m", "key": key} for key in keys]).encode())


PADDED = b"[" + b" " * 900_000 + b"]"
CHUNKED = b"POST /v1/batch HTTP/1.1\r\nHost: k\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n"
# The number of clients, and the requests of each by its number.
LOADS = {
    "batches": (30, lambda _: [batch([str(number % 500) for number in range(2000)])]),
    "batches of large values": (30, lambda _: [batch(["large"] * 12)] * 2),
    "listings": (40, lambda _: [request("GET", "/v1/maps/m?values=true&limit=1000")] * 6),
    "log pages": (40, lambda number: [request("GET", f"/v1/logs/l?from={6 * number + page + 1}&limit=250")
                                      for page in range(6)]),
    "bodies": (100, lambda _: [request("POST", "/v1/batch", PADDED)]),
    "chunked bodies": (100, lambda _: [CHUNKED % (len(PADDED), PADDED)]),
    "pipelines": (100, lambda _: [request("GET", path) for path in PATHS] * 40),
}


@pytest.mark.extended
@pytest.mark.parametrize("cores", [pytest.param(1, marks=pytest.mark.extended), 8])
@pytest.mark.parametrize("load", LOADS)
def test_stalled_clients_stay_within_the_headroom(start, load, cores):
    node, (clients, requests) = full_node(start, cores), LOADS[load]
    before = node.resident_bytes()
    with ExitStack() as stack:
        unsent = {}
        for number in range(clients):
            client = stack.enter_context(node.connect(receive_buffer=4096)).socket
            client.setblocking(False)
            unsent[client] = memoryview(b"".join(requests(number)))[:-10 if "bodies" in load else None]
        send_until_stalled(node, unsent)
        assert set(get_all(node, PATHS)) == {200}, "other clients are served"
        assert peak_bytes(node) - before < HEADROOM
    assert statuses(node, requests(0)[:1]) == [200], "the memory is released"


@pytest.mark.extended
def test_batches_behind_unread_responses_do_not_hold_up_other_uploads(start):
    # Each core claims memory in blocks of 64 KiB, so deleting a smaller value may not make enough room for the append.
    node = full_node(start, 8, large=bytes(4 << 20))
    operations = json.dumps([{"op": "get", "map": "m", "key": str(number % 500)} for number in range(2000)])
    with ExitStack() as stack:
        unsent = {}
        for _ in range(40):
            client = stack.enter_context(node.connect(receive_buffer=4096)).socket
            client.setblocking(False)
            unsent[client] = memoryview(request("POST", "/v1/batch", operations.ljust(900_000).encode()))
        send_until_stalled(node, unsent)
        assert any(unsent.values()) or metric(node, 'kvd_memory_bytes{kind="bodies"}') > 4 << 20, "batches wait"
        assert node.call("DELETE", "/v1/maps/m/large").status == 204
        # Unlike a PUT, an append needs a buffer on every core. It gets 503 if it has to wait for one.
        assert node.call("POST", "/v1/maps/m/large?op=append&timeout=2s", bytes(200_000)).status == 201


@pytest.mark.extended
def test_requests_that_wait_for_memory_are_all_answered(start):
    def run(requests):
        with node.connect() as connection:
            connection.send(b"".join(requests))
            responses = [connection.response() for _ in requests]
        return {503 if b'"status":503' in response.body else response.status for response in responses}

    node = full_node(start, 8)
    for load, (_, requests) in LOADS.items():
        with ThreadPoolExecutor(16) as pool:
            results = pool.map(run, (requests(number)[:500 if load == "pipelines" else 1] for number in range(16)))
            assert set().union(*results) == {200}, load


@pytest.mark.extended
def test_relaying_writes_does_not_fragment_the_heap(cluster):
    nodes = cluster.start(None, "--cores", "1", "--evict", "lru", memory="32MiB")
    cluster.until_in_step(nodes)
    assert set(put_all(nodes[0], [f"/{number}" for number in range(100_000)], bytes(1000))) == {201}
    assert nodes[0].resident_bytes() - nodes[1].resident_bytes() < 5 << 20


def test_the_kinds_of_memory_add_up_to_the_resident_memory(start):
    node = full_node(start, 8)
    kinds = re.findall(rb"^kvd_memory_bytes\S+ (\d+)", node.call("GET", "/metrics").body, re.MULTILINE)
    assert 128 << 20 < sum(map(int, kinds)) <= peak_bytes(node) + (1 << 20)
    assert metric(node, 'kvd_memory_bytes{kind="other"}') > 1 << 20
