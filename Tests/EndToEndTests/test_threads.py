"""Cores without partitions, cores that move between threads, and connections that move between cores."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import zip_longest

import pytest

from certificates import Authority, https, metrics
from http1 import request
from node import run_kvd, until
from streams import Events, nodes
from token_files import ADMIN, READER, WRITER, Files, bearer

STRESS = ("--cores", "8", "--threads", "stress")


def metric(node, name):
    with node.connect() as connection:
        return metrics(connection)[name]


def write_and_read(connection, key, generator, fields=None):
    """Pipelined pairs of a write and a read, one of them with a value that needs several sends."""
    values = [generator.randbytes(size) for size in (10, 5000, 300_000, 100)]
    read = request("GET", key, None, fields)
    connection.send(b"".join(request("PUT", key, value, fields) + read for value in values))
    for value in values:
        assert connection.response("PUT").status in (200, 201)
        assert connection.response().body == value


def test_an_idle_node_runs_one_thread(start):
    node = start("--cores", "8")
    assert node.events_named("starting")[0]["shards"] == "3"
    until(lambda: metric(node, "kvd_threads") == 1, "the cores share a thread")


def test_all_threads_run_on_request(start):
    node = start("--cores", "4", "--threads", "all")
    assert (metric(node, "kvd_threads"), metric(node, "kvd_core_moves_total")) == (4, 0)


@pytest.mark.alone
def test_a_saturated_node_adds_threads_and_releases_them(start):
    node = start("--cores", "8")
    until(lambda: metric(node, "kvd_threads") == 1, "the cores share a thread")
    with ThreadPoolExecutor() as pool:
        pool.submit(run_kvd, "bench", "--url", node.url, "--workload", "put", "--pipeline", "64", "--duration", "3s")
        until(lambda: metric(node, "kvd_threads") > 1, "a second thread runs", 3)
    until(lambda: metric(node, "kvd_threads") == 1, "the cores share a thread again")


@pytest.mark.both_backends
def test_order_tls_and_tokens_survive_moves(start, tmp_path):
    authority = Authority(tmp_path)
    node = start(*STRESS, *authority.issue().options, *Files(tmp_path).arguments)

    def client(number):
        generator = random.Random(number)
        with https(node, authority.context()) as connection:
            for _ in range(20):
                assert connection.call("PUT", f"/key{number}", b"v", bearer(WRITER)).status in (200, 201)
                connection.call("PUT", "/other", b"v", bearer(READER)).problem(403)
            for _ in range(15):
                write_and_read(connection, f"/key{number}", generator, bearer(WRITER))
                connection.call("PUT", "/other", b"v", bearer(READER)).problem(403)

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(client, range(6)))
    with https(node, authority.context()) as connection:
        assert metrics(connection, bearer(ADMIN))["kvd_connection_moves_total"] > 30


@pytest.mark.both_backends
def test_a_pipeline_that_never_pauses_survives_moves(start):
    node = start(*STRESS)
    pairs = [request("PUT", f"/key{n % 50}", b"%d" % n) + request("GET", f"/key{n % 50}") for n in range(5000)]
    with node.connect() as connection:
        connection.send(b"".join(pairs[:20]))
        for number, later in zip_longest(range(len(pairs)), pairs[20:]):
            assert connection.response("PUT").status in (200, 201)
            if later:
                connection.send(later)
            assert connection.response().body == b"%d" % number
    assert metric(node, "kvd_connection_moves_total") > 20


def test_only_busy_connections_move_to_the_shards(start):
    node = start("--cores", "8")
    until(lambda: metric(node, "kvd_threads") == 1, "the cores share a thread")
    with node.connect() as connection:
        assert metrics(connection)["kvd_connection_moves_total"] == 0
        for _ in range(40):
            assert connection.call("PUT", "/key", b"v").status in (200, 201)
        assert metrics(connection)["kvd_connection_moves_total"] == 1
        assert connection.call("POST", "/v1/batch", b'[{"op":"get","key":"key"}]').status == 200
        for _ in range(40):
            assert metrics(connection)["kvd_connection_moves_total"] == 2


@pytest.mark.extended
@pytest.mark.parametrize("before", [
    [], [request("POST", "/v1/maps/m/k?send=t&answer=none", b"1")],
    [request("GET", "/key?wait=200ms"), request("POST", "/v1/batch", b'[{"op":"get","key":"key"}]')],
], ids=["directly", "after a job", "after a batch behind a long poll"])
def test_a_busy_connection_can_still_upload_to_a_full_cache(start, before):
    node = start("--cores", "8", "--evict", "lru", memory="128MiB")
    until(lambda: metric(node, "kvd_threads") == 1, "the cores share a thread")
    with node.connect() as connection:
        for _ in range(40):
            assert connection.call("GET", "/key").status == 404
        connection.send(b"".join(before))
        assert all(connection.response().status in (200, 202, 404) for _ in before)
        assert [connection.call("PUT", f"/k{n}", bytes(30_000_000)).status for n in range(12)] == [201] * 12


@pytest.mark.both_backends
def test_links_and_streams_survive_moves(io):
    generator = random.Random(1)
    with nodes(io, 2, "--cores", "4", "--shards", "1", "--threads", "stress", memory="256MiB") as (started, _):
        first, second = started
        assert first.call("POST", "/v1/logs/l", "0").status == 201
        with Events(second, "/v1/logs/l?from=1") as events, first.connect() as connection:
            goal, count = metric(second, "kvd_core_moves_total") + 200, 1
            while count < 20 or metric(second, "kvd_core_moves_total") < goal:
                write_and_read(connection, f"/key{count % 20}", generator)
                assert connection.call("POST", "/v1/logs/l", b"%d" % count).status == 201
                count += 1
                assert count < 2000, "the cores do not move"
            assert events.messages(count) == [str(each) for each in range(count)]


@pytest.mark.parametrize("evict", ["none", "lru"])
def test_large_values_pass_through_cores_without_partitions(start, evict):
    """Several times the memory is written, so the shards must clean or evict for values that others have received."""
    node = start("--cores", "8", "--evict", evict, memory="128MiB")
    value = bytes(4 << 20)
    with ExitStack() as stack:
        connections = [stack.enter_context(node.connect()) for _ in range(12)]
        for number in range(96):
            key = number if evict == "lru" else number % 20
            assert connections[number % 12].call("PUT", f"/key{key}", value).status in (200, 201)


def test_usage_counts_the_requests_of_all_cores(start):
    node = start("--cores", "8", memory="128MiB")
    for _ in range(20):
        with node.connect() as connection:
            assert connection.call("PUT", "/key", b"v").status in (200, 201)
    until(lambda: node.call("GET", "/v1/usage").json()["nodes"][0]["writes"] == 20, "all writes are counted")
    assert node.call("GET", "/v1/usage").json()["nodes"][0]["memory_limit"] == 128 << 20


@pytest.mark.parametrize("option, value", [("--shards", "0"), ("--shards", "many"), ("--threads", "4")])
def test_a_bad_value_is_refused(option, value):
    run = run_kvd("serve", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", option, value)
    assert run.returncode != 0 and f"{option} takes" in run.stderr
