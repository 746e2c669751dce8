"""Nodes and clusters whose memory is full."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from http1 import request
from pipelines import fill, get_all, metric, put_all, statuses

HOSTS = 3
VALUE = b"v" * 3000


@pytest.fixture(params=["node", "cluster"])
def small(request, start, cluster):
    """Starts one node with two cores, or three nodes, with 32 MiB each. Returns the first."""
    def small(*arguments):
        if request.param == "node":
            return start("--cores", "2", *arguments, memory="32MiB")
        nodes = cluster.start(None, *arguments, memory="32MiB")
        cluster.until_in_step(nodes)
        return nodes[0]
    return small


@pytest.mark.extended
def test_writes_that_add_no_data_succeed(small):
    node = small()
    assert node.call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}').status == 200
    counters = [f"/counter{number}" for number in range(100)]
    large = [f"/large{number}" for number in range(8)]
    assert set(put_all(node, [*counters, "/v1/maps/bank/a"], b"9") + put_all(node, large, bytes(200_000))) == {201}
    stored = fill(node, "/v1/maps/sessions/", VALUE, "?ttl=30m")

    assert set(get_all(node, [path + "?touch=1h" for path in stored[::2]])) == {200}
    assert set(put_all(node, [path + "?ttl=10m" for path in stored[1::4]], VALUE[:-1])) == {200}
    assert set(statuses(node, [request("POST", path + "?op=incr&by=99999999", b"") for path in counters] * 10)) == {200}
    assert [node.call("PUT", path, bytes(200_000)).status for path in large] == [200] * len(large)
    batch = json.dumps([{"op": "incr", "map": "bank", "key": "a"}]).encode()
    assert set(statuses(node, [request("POST", "/v1/batch?atomic=true", batch)] * 200)) == {200}
    assert len(fill(node, "/more", VALUE)) < len(stored) / 20, "the limit still applies to new keys"


@pytest.mark.extended
def test_eviction_spares_keys_that_are_read_and_new_keys(small):
    node = small("--evict", "lru")
    hot = [f"/hot{number}" for number in range(100)]
    put_all(node, hot, VALUE)
    previous, lost, hot_misses = [], 0, []
    for turn in range(100):
        fresh = [f"/{turn}-{number}" for number in range(250)]
        assert set(put_all(node, fresh, VALUE)) == {201}
        lost += get_all(node, previous).count(404)
        missed = [path for path, status in zip(hot, get_all(node, hot)) if status == 404]
        put_all(node, missed, VALUE)
        hot_misses.append(len(missed))
        previous = fresh
    assert metric(node, "kvd_evicted_total") > 1000 and lost < 50
    # All keys have been read, and their histories begin only when the memory is full.
    assert sum(hot_misses[50:]) <= 10, hot_misses


@pytest.mark.extended
def test_resident_memory_does_not_grow_with_the_size_of_values(start):
    node = start("--cores", "2", "--evict", "lru", memory="128MiB")
    empty = node.resident_bytes()
    for size in (20_000, 1_000_000, 70_000):
        value = bytes(size)
        writes = (request("PUT", f"/{size}-{number}", value) for number in range(200_000_000 // size))
        assert set(statuses(node, writes, depth=4)) == {201}
        assert node.resident_bytes() - empty < (128 << 20) * 1.15 + (8 << 20), size


def test_one_core_of_a_cache_can_use_the_memory_of_all(start):
    node = start("--cores", "2", "--evict", "lru", memory="64MiB")
    assert node.call("PUT", "/v1/maps/one", b'{"mode":"atomic"}').status == 200
    assert set(put_all(node, [f"/v1/maps/one/{number}" for number in range(450)], bytes(100_000))) == {201}
    assert metric(node, "kvd_evicted_total") == 0


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["batches", "pipelines"])
def test_slow_readers_wait_instead_of_taking_memory(start, kind):
    node = start("--cores", "2", memory="32MiB")
    paths = fill(node, "/", VALUE)[:1000]
    if kind == "batches":
        batch = json.dumps([{"op": "get", "key": path[1:]} for path in paths * 2]).encode()
        clients, requests = 30, [request("POST", "/v1/batch", batch)]
    else:
        clients, requests = 300, [request("GET", path) for path in paths[:128]]
    before = node.resident_bytes()
    connections = [node.connect(receive_buffer=1 << 16) for _ in range(clients)]
    for connection in connections:
        connection.send(b"".join(requests))

    def read(connection):
        with connection:
            return sum(connection.response().body.count(VALUE) for _ in requests), node.resident_bytes()

    with ThreadPoolExecutor(30) as pool:
        values, resident = zip(*pool.map(read, connections))
    assert set(values) == {2000 if kind == "batches" else 128}
    assert max(resident) - before < 80 << 20


def configure(node, name, **settings):
    assert node.call("PUT", f"/v1/maps/{name}", json.dumps(settings).encode()).status == 200


def summary(node, name):
    return node.call("GET", f"/v1/maps?prefix={name}").json()["maps"][0]


def keys(name, count):
    return [f"/v1/maps/{name}/{number}" for number in range(count)]


@pytest.mark.extended
@pytest.mark.parametrize("default", ["none", "lru"])
def test_a_cache_does_not_evict_other_maps(small, default):
    node, value = small("--evict", default), bytes(10_000)
    configure(node, "pages", evict=True if default == "none" else None)
    configure(node, "locks", evict=False if default == "lru" else None)
    configure(node, "bank", mode="atomic", evict=False)
    kept = keys("locks", 100) + keys("bank", 100)
    assert set(put_all(node, kept + keys("pages", 6000), value)) == {201}
    assert summary(node, "pages")["evictions"] > 2000 and summary(node, "locks")["evictions"] == 0
    more = fill(node, "/v1/maps/locks/more", value)
    assert len(more) > 2000, "the cache gives way"
    assert set(get_all(node, kept + more)) == {200}


def test_a_map_stays_within_its_quota(small):
    node = small()
    configure(node, "pages", evict=True, quota="2MiB")
    configure(node, "files", quota="2MiB")
    assert set(put_all(node, keys("pages", 2000), VALUE)) == {201}
    stored = fill(node, "/v1/maps/files/", VALUE)
    for name in ("pages", "files"):
        assert 0.95 < summary(node, name)["bytes"] / (2 << 20) <= 1
    assert summary(node, "pages")["evictions"] == 2000 - summary(node, "pages")["keys"]
    assert metric(node, 'kvd_map_evicted_total{map="pages"}') > 0
    assert set(get_all(node, keys("pages", 2000)[-50:]) + put_all(node, stored, VALUE)) == {200}
    assert b"quota" in node.call("PUT", stored[0], bytes(100_000)).body
    configure(node, "files")
    assert node.call("PUT", stored[0], bytes(100_000)).status == 200
