"""Full clusters, most of them with more nodes than copies."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import count, islice

import pytest

import frames
from http1 import request
from node import until
from pipelines import fill, get_all, metric, put_all, statuses

pytestmark = pytest.mark.extended
HOSTS = 5


def start_small(cluster, *arguments):
    nodes = cluster.start(None, *arguments, memory="32MiB")
    cluster.until_in_step(nodes)
    return nodes


@contextmanager
def last_node_absent(cluster, nodes):
    """Cuts the last of three nodes off during the block, and then waits for it to catch up."""
    *others, absent = nodes
    for node in others:
        cluster.network.cut(absent.host, node.host)
    until(lambda: sum(member["replicas"] for member in cluster.view(nodes[0])["members"]) == 2 * 1024,
          "the node has left all synced sets", 30)
    yield
    for node in others:
        cluster.network.heal(absent.host, node.host)
    until(lambda: sum(member["replicas"] for member in cluster.view(nodes[0])["members"]) == 3 * 1024,
          "the node has caught up", 60)
    assert metric(absent, "kvd_keys") == metric(nodes[0], "kvd_keys")


def test_overwrites_succeed_while_the_copies_of_a_dead_node_do_not_fit(cluster):
    nodes, value = start_small(cluster), bytes(3000)
    stored = fill(nodes[0], "/", value)
    cluster.kill(nodes.pop())
    seen = set()

    def copies_are_stalled():
        seen.update(put_all(nodes[0], stored[::20], value))
        # Node IDs are random, so one survivor may have a share of the ring that still fits.
        return any(metric(node, 'kvd_stalled_copies{reason="memory"}') > 0 for node in nodes)

    until(copies_are_stalled, "the new copies have filled the survivors", 60)
    assert 507 not in seen and set(put_all(nodes[0], stored, value)) == {200}


def test_a_node_rejoins_a_cluster_that_is_in_its_overdraft(cluster):
    hosts = cluster.network.hosts[:3]
    nodes = cluster.start(hosts, memory="32MiB")
    cluster.until_in_step(nodes)
    stored = fill(nodes[0], "/", bytes(400))
    assert set(get_all(nodes[0], [path + "?touch=1h" for path in stored])) == {200}
    cluster.kill(nodes[2])
    node, = cluster.start(hosts[2:], memory="32MiB", is_ready=False)
    until(lambda: cluster.status(node) and metric(node, "kvd_keys") == len(stored), "all keys are copied", 60)


def test_a_node_in_its_overdraft_catches_up_with_overwrites_and_deletes(cluster):
    nodes = cluster.start(cluster.network.hosts[:3], memory="32MiB")
    cluster.until_in_step(nodes)
    stored = fill(nodes[0], "/", bytes(400))
    assert set(get_all(nodes[0], [path + "?touch=1h" for path in stored])) == {200}
    with last_node_absent(cluster, nodes):
        assert set(put_all(nodes[0], stored[:100], bytes(400))) == {200}
        assert {nodes[0].call("DELETE", path).status for path in stored[-100:]} == {204}


def test_a_full_node_catches_up_when_deletes_follow_new_data(cluster):
    nodes = cluster.start(cluster.network.hosts[:3], "--cores", "1", memory="64MiB")
    cluster.until_in_step(nodes)
    # Partitions catch up in order, so the new data of all others arrives before these deletes.
    large = list(islice((f"/large{number}" for number in count()
                         if nodes[0].call("GET", f"/v1/ring?key=large{number}").json()["partition"] >= 1000), 4))
    assert {nodes[0].call("PUT", path, bytes(8 << 20)).status for path in large} == {201}
    with last_node_absent(cluster, nodes):
        for path in large:
            fill(nodes[0], path + "-before", bytes(2000))
            assert nodes[0].call("DELETE", path).status == 204
            until(lambda path=path: nodes[0].call("PUT", path + "-after", bytes(2000)).status == 201, "there is room")
        fill(nodes[0], "/last", bytes(2000))


def test_large_values_can_be_overwritten_in_a_full_cluster(cluster):
    nodes = cluster.start(cluster.network.hosts[:3], "--cores", "1", memory="64MiB")
    cluster.until_in_step(nodes)
    paths, value = [f"/large{number}" for number in range(20)], bytes(2 << 20)
    assert [nodes[0].call("PUT", path, value).status for path in paths] == [201] * len(paths)
    fill(nodes[0], "/", bytes(1000))
    assert [nodes[0].call("PUT", path, value).status for path in 3 * paths] == [200] * 3 * len(paths)


def test_a_cache_of_large_values_keeps_taking_writes(cluster):
    nodes, value = start_small(cluster, "--evict", "lru"), bytes(1 << 20)

    def write(number):
        return put_all(nodes[number % HOSTS], [f"/large{number}?timeout=25s"], value)[0]

    with ThreadPoolExecutor(40) as pool:
        seen = list(pool.map(write, range(600)))
    assert set(seen) == {201}
    assert set(put_all(nodes[0], [f"/small{number}" for number in range(2000)], b"v")) == {201}


def write_twice_over_http(node, key, value):
    return statuses(node, [request("PUT", f"/{key}?timeout=25s", body) for body in (value, b"v")])


def write_twice_over_frames(node, key, value):
    def post(body):
        if len(body) < 250_000:
            return client.post(frames.operation(frames.PUT, key.encode(), body))
        return client.post_long(key.encode(), body)

    with node.frames() as client:
        numbers = post(value), post(b"v")
        return [client.results(number, 1)[0].status for number in numbers]


@pytest.mark.parametrize("write_twice, size, cores, shards", [
    (write_twice_over_http, 1 << 20, 1, 1), (write_twice_over_http, 3 << 20, 1, 1),
    (write_twice_over_http, 1 << 20, 2, 1), (write_twice_over_http, 600_000, 2, 2),
    (write_twice_over_frames, 1 << 20, 1, 1), (write_twice_over_frames, 1 << 20, 2, 1),
    (write_twice_over_frames, 600_000, 2, 2), (write_twice_over_frames, 240_000, 1, 1)])
def test_a_burst_into_a_small_cache_waits_and_keeps_its_order(cluster, write_twice, size, cores, shards):
    nodes, value = start_small(cluster, "--evict", "lru", "--cores", str(cores), "--shards", str(shards)), bytes(size)

    def write(number):
        if number % 2:
            return write_twice(nodes[number % HOSTS], f"replaced{number}", value)
        return put_all(nodes[number % HOSTS], [f"/kept{number}?timeout=25s"], value)

    with ThreadPoolExecutor(150) as pool:
        seen = list(pool.map(write, range(min(900, (300 << 20) // size))))
    assert {tuple(each) for each in seen[::2]} == {(201,)}
    # The large value may have been evicted when the small one is stored.
    assert {tuple(each) for each in seen[1::2]} <= {(201, 200), (201, 201)}


@pytest.mark.parametrize("clients", [1, 60])
def test_chunked_uploads_wait_for_eviction(cluster, clients):
    nodes, chunks = start_small(cluster, "--evict", "lru"), b"10000\r\n%b\r\n" % bytes(65536) * 40 + b"0\r\n\r\n"
    head = "PUT /large%d?timeout=15s HTTP/1.1\r\nHost: kvd\r\nTransfer-Encoding: chunked\r\n\r\n"

    def upload(number):
        return statuses(nodes[number % HOSTS], [(head % number).encode() + chunks])[0]

    with ThreadPoolExecutor(clients) as pool:
        assert {*pool.map(upload, range(60)), upload(60)} == {201}
    assert nodes[0].call("GET", "/large60?read=linearizable").body == bytes(40 * 65536)


def test_unfinished_uploads_do_not_delay_smaller_ones(cluster):
    nodes = cluster.start(cluster.network.hosts[:3], "--evict", "lru", "--cores", "1", memory="128MiB")
    cluster.until_in_step(nodes)
    with ExitStack() as stack:
        for number in range(40):
            stack.enter_context(nodes[0].connect()).send(request("PUT", f"/slow{number}", bytes(1 << 20))[:10_000])
        assert set(put_all(nodes[0], [f"/{number}?timeout=4s" for number in range(20)], bytes(100_000))) == {201}
        head = b"PUT /chunked?timeout=4s HTTP/1.1\r\nHost: kvd\r\nTransfer-Encoding: chunked\r\n\r\n"
        assert statuses(nodes[0], [head + b"10000\r\n%b\r\n" % bytes(65536) * 2 + b"0\r\n\r\n"]) == [201]
