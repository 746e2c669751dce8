"""Frames, jobs and relayed values stay within the memory of a full node, and stalled clients make way for others."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import frames
from buffers import HEADROOM, PATHS, full_node, peak_bytes, send_until_stalled
from http1 import request
from node import until
from pipelines import get_all, metric, put_all, statuses

pytestmark = pytest.mark.extended
HOSTS = 3
READS = [frames.operation(frames.GET, b"%d" % (number % 100)) for number in range(4000)]
WRITES = [frames.operation(frames.PUT, b"%d" % number, bytes(2500)) for number in range(90)]
LARGE = bytes(500_000)


def stall(stack, node, count, data):
    """Opens binary connections that send `data(seed)` and read nothing."""
    clients = [stack.enter_context(node.frames(receive_buffer=4096)) for _ in range(count)]
    for client in clients:
        client.socket.setblocking(False)
    send_until_stalled(node, {client.socket: memoryview(data(client.outgoing)) for client in clients})


@pytest.mark.parametrize("cores", [1, 8])
@pytest.mark.parametrize("count, data", [
    pytest.param(100, lambda seed: frames.request(1, READS, seed), id="unread results"),
    pytest.param(400, lambda seed: frames.request(1, WRITES, seed)[:-10], id="incomplete frames")])
def test_stalled_binary_clients_stay_within_the_headroom(start, cores, count, data):
    node = full_node(start, cores)
    assert set(put_all(node, [f"/{number}" for number in range(100)], bytes(4000))) == {200}
    before = node.resident_bytes()
    with ExitStack() as stack:
        stall(stack, node, count, data)
        assert set(get_all(node, PATHS)) == {200}, "other clients are served"
        assert peak_bytes(node) - before < HEADROOM


def test_frames_that_wait_for_memory_are_all_executed(start):
    def run(_):
        with node.frames() as client:
            return {result.status for operations in (WRITES, READS) for result in client.ask(*operations)}

    node = full_node(start, 8)
    with ThreadPoolExecutor(24) as pool:
        assert set().union(*pool.map(run, range(24))) == {200}


def test_stalled_uploads_make_way_for_one_that_waits(start):
    node = full_node(start, 1)
    with ExitStack() as stack:
        stall(stack, node, 60, lambda seed: frames.request(1, WRITES, seed)[:-10])
        assert metric(node, "kvd_overloaded_total") == 0
        with node.frames() as client:
            assert {result.status for result in client.ask(*WRITES)} == {200}
        assert metric(node, "kvd_overloaded_total") > 0


def test_uploads_that_wait_delay_no_smaller_write_and_disconnect_no_reader(start):
    node = full_node(start, 1)
    with ExitStack() as stack:
        reader = stack.enter_context(node.connect(receive_buffer=4096))
        reader.send(request("GET", "/v1/maps/m/large") * 20)
        uploads = [stack.enter_context(node.connect()).socket for _ in range(30)]
        for upload in uploads:
            upload.setblocking(False)
        body = memoryview(request("POST", "/v1/batch", b"[" + b" " * 900_000 + b"]"))[:-10]
        send_until_stalled(node, dict.fromkeys(uploads, body))
        assert set(put_all(node, [f"/{number}" for number in range(200)], bytes(20_000))) == {200}
        with node.frames() as client:
            assert {result.status for result in client.ask(*WRITES)} == {200}
        assert metric(node, "kvd_overloaded_total") == 0, "nobody had to make way"
        until(lambda: metric(node, "kvd_overloaded_total") > 0, "stalled uploads are disconnected", every=0.2)
        assert {reader.response().status for _ in range(20)} == {200}


def test_jobs_for_a_stalled_worker_stay_within_the_headroom(start):
    node = full_node(start, 8)
    before = node.resident_bytes()
    assert node.call("GET", "/v1/maps/s?handle=order").status == 204
    jobs = (request("POST", f"/v1/maps/s/{number}?send=order&answer=ack", LARGE) for number in range(200))
    assert set(statuses(node, jobs, depth=1)) == {202, 429}
    assert peak_bytes(node) - before < HEADROOM
    assert metric(node, 'kvd_memory_bytes{kind="queued"}') > 10 * len(LARGE)
    ticket = node.call("GET", "/v1/maps/s?handle=order").json()["ticket"]
    assert node.call("POST", f"/v1/maps/s?done={ticket}", json.dumps({"reply": "x" * 500_000}).encode()).status == 204


def test_stalled_watchers_do_not_keep_a_cache_from_storing(start):
    node = start("--cores", "1", "--evict", "lru", memory="64MiB")
    with ExitStack() as stack:
        for number in range(5):
            watcher = stack.enter_context(node.connect(receive_buffer=4096))
            watcher.send(request("GET", f"/v1/watch?map=w&from=now&prefix={number}-"))
            watcher.socket.recv(1)
            assert node.call("PUT", f"/v1/maps/w/{number}-", bytes(8 << 20)).status == 201
            assert node.call("DELETE", f"/v1/maps/w/{number}-").status < 300
        paths = [f"/{number}" for number in range(2000)]

        def holds_all():
            put_all(node, paths, bytes(16_000))
            return set(get_all(node, paths)) == {200}

        assert not holds_all(), "the watchers pin the deleted values"
        until(holds_all, "the values fit", 20, every=0.5)


@pytest.mark.parametrize("target, headers", [
    ("/value?touch=1h", {}), ("/value?read=linearizable", {"Range": "bytes=1-"})], ids=["touch", "range"])
def test_copied_results_stay_within_the_headroom(cluster, target, headers):
    nodes = cluster.start(None, "--cores", "4", memory="64MiB")
    cluster.until_in_step(nodes)
    assert nodes[0].call("PUT", "/value", bytes(1_000_000)).status == 201
    with ExitStack() as stack:
        for node in nodes:
            clients = [stack.enter_context(node.connect(receive_buffer=4096)).socket for _ in range(40)]
            send_until_stalled(node, dict.fromkeys(clients, memoryview(request("GET", target, headers=headers) * 8)))
        assert max(map(peak_bytes, nodes)) < (1.15 * 64 + 64) * 2 ** 20


def test_copies_of_cached_values_follow_the_memory(cluster):
    nodes = cluster.start(None, "--cores", "1", memory="64MiB")
    cluster.until_in_step(nodes)
    assert nodes[0].call("PUT", "/v1/maps/c", b'{"mode":"cache"}').status < 300
    paths = [f"/v1/maps/c/{number}" for number in range(2000)]
    until(lambda: set(put_all(nodes[0], paths, bytes(20_000)) + get_all(nodes[0], paths)) == {200}, "all are stored")
    assert 0 < metric(nodes[0], 'kvd_memory_bytes{kind="cached_copies"}') <= 7 << 20


@pytest.mark.parametrize("cores", [1, 4])
def test_uploads_that_together_exceed_a_cache_take_turns(start, cores):
    node, value = start("--cores", str(cores), "--shards", "1", "--evict", "lru", memory="128MiB"), bytes(24 << 20)
    with ThreadPoolExecutor(12) as pool:
        seen = pool.map(lambda number: put_all(node, [f"/large{number}"], value)[0], range(36))
        assert set(seen) == {201}
