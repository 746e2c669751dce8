"""Copies and memory: surplus copies are dropped, stalled ones are reported, and a rollout to less memory halts."""

import itertools
from contextlib import contextmanager

import pytest

from node import Node, own_cluster, run_kvd, until

VALUE = 50_000


class Nodes:
    """The nodes of one cluster on the loopback interface, each with its own amount of memory."""

    def __init__(self, io, arguments, limits):
        self.io, self.arguments, self.limits = io, ("--cluster", own_cluster(), *arguments), limits
        self.environment = {}
        self.started = []

    def start(self, memory, cores=None):
        cores = cores or ("1" if memory == "32MiB" else "2")
        node = Node(*self.arguments, "--name", f"n{len(self.started) + 1}", "--cores", cores, io=self.io, memory=memory,
                    limits=self.limits, environment=self.environment, is_ready=False)
        self.started.append(node)
        return node

    def start_ready(self, count, memory):
        nodes = [self.start(memory) for _ in range(count)]
        for node in nodes:
            until(node.is_ready, "the node is ready", 60)
        return nodes


@contextmanager
def cluster_of(io, *arguments, limits=None):
    nodes = Nodes(io, ("--expect", "3", *arguments), limits)
    try:
        yield nodes
    finally:
        for node in nodes.started:
            node.process.kill()
            node.process.wait()
            node.folder.cleanup()


def value_of(key):
    return key.encode().ljust(VALUE, b".")


def put(node, key):
    """Returns whether the write was accepted; False means that memory is full."""
    def status():
        answer = node.call("PUT", f"{key}?w=all", value_of(key))
        return answer.status not in (503, 504) and answer.status

    result = until(status, "the write has a result", 30)
    assert result in (200, 201, 507)
    return result != 507


def fill(node, count=None):
    """Writes so many keys, or keys until memory is full; returns those that were accepted."""
    keys = itertools.islice((f"/k{number}" for number in itertools.count()), count)
    return list(itertools.takewhile(lambda key: put(node, key), keys))


def assert_readable(node, keys):
    for key in keys:
        answer = until(lambda key=key: (got := node.call("GET", key)).status < 500 and got, "the read has a result")
        assert (answer.status, answer.body == value_of(key)) == (200, True), key


def metric(node, name):
    lines = node.call("GET", "/metrics").body.decode().splitlines()
    return int(next(line for line in lines if line.startswith(name + " ")).split()[-1])


def verbose(node):
    return node.call("GET", "/readyz?verbose").body.decode()


def listing(node):
    return run_kvd("ls", "--once", "{}:{}".format(*node.address)).stdout


def logged(node, kind):
    return [event for event in node.events if event.get("type") == kind]


@pytest.mark.extended
def test_adding_nodes_frees_memory_and_removing_them_brings_the_data_back(io):
    with cluster_of(io) as nodes:
        old = nodes.start_ready(3, "64MiB")
        keys = fill(old[0])
        new = nodes.start_ready(2, "64MiB")
        until(lambda: sum(metric(node, "kvd_keys") for node in old + new) == 3 * len(keys), "three copies are left", 60)
        more = [f"/more{number}" for number in range(len(keys) // 5)]
        until(lambda: all(put(old[0], key) for key in more), "writes are accepted again", 30)
        for key in more + keys[::2]:
            until(lambda key=key: old[0].call("DELETE", key).status in (204, 404), "the key is deleted")
        for node in new:
            node.stop()
        until(lambda: [metric(node, "kvd_keys") for node in old] == [len(keys[1::2])] * 3, "all hold everything", 60)
        for node in old:
            assert_readable(node, keys[1::2])


@pytest.mark.extended
def test_a_copy_without_memory_is_reported_everywhere(io):
    with cluster_of(io) as nodes:
        first, second, third = nodes.start_ready(3, "64MiB")
        keys = fill(first)
        third.stop()
        # Not so much smaller that it is assigned fewer partitions.
        small = nodes.start("49MiB")
        event = until(lambda: logged(small, "COPY"), "the log names the stall", 60)[0]
        assert (event["level"], event["reason"]) == ("warning", "memory")
        assert metric(small, 'kvd_stalled_copies{reason="memory"}') > 0
        assert metric(small, 'kvd_stalled_copies{reason="silent"}') == 0
        assert "on n4" in verbose(small) and "out of memory" in verbose(small) and not small.is_ready()
        for node in first, small:
            text = listing(node)
            assert text.count("the node is out of memory") == 1 and "stalled" in text, text

        for key in keys[::2]:
            until(lambda key=key: second.call("DELETE", key).status in (204, 404), "the key is deleted")
        until(small.is_ready, "the copies catch up", 60)
        until(lambda: logged(small, "COPY")[-1]["level"] == "notice", "the log says that the stall is over")
        assert metric(small, 'kvd_stalled_copies{reason="memory"}') == 0 and "stalled" not in listing(first)


@pytest.mark.extended
def test_a_node_stays_while_a_second_copy_fits_nowhere_else(io):
    with cluster_of(io) as nodes:
        first, second, third = nodes.start_ready(3, "256MiB")
        keys = fill(first, 800)
        third.stop()
        nodes.start_ready(1, "32MiB")
        second.process.terminate()
        until(lambda: any("add a node" in event["message"] for event in logged(second, "LEAVING")),
              "the log says why the node stays", 30)
        large, = nodes.start_ready(1, "256MiB")
        assert second.wait(60) == 0
        until(lambda: large.call("PUT", "/more", b"1").status < 300, "writes are accepted")
        first.process.kill()
        first.process.wait()
        assert_readable(large, keys)


@pytest.mark.extended
def test_a_rollout_to_too_little_memory_halts_and_can_be_undone(io):
    """In Kubernetes it halts at the first small node."""
    with cluster_of(io, limits={"evictAfter": 1000, "leaveDelay": 0}) as nodes:
        nodes.environment = {"KUBERNETES_SERVICE_HOST": "127.0.0.1"}
        first, second, third = nodes.start_ready(3, "256MiB")
        keys = fill(first, 800)
        third.stop()
        small = nodes.start("32MiB")

        def has_said_why():
            assert not small.is_ready()
            return [event for event in logged(small, "UNREADY") if event["reason"] == "memory"]

        until(has_said_why, "the log says why the node is not ready", 60)
        assert "too little memory" in small.call("GET", "/readyz").json()["detail"]
        assert "[-]redundancy" in verbose(small) and "is not ready: it has too little memory" in listing(first)
        # On any core, whether it was probed before or not.
        assert all(node.is_ready() for node in (first, second) for _ in range(8))

        small.stop()
        nodes.start_ready(1, "256MiB")
        second.stop()
        large, = nodes.start_ready(1, "256MiB")
        assert metric(large, "kvd_keys") == len(keys) and metric(large, "kvd_cluster_partitions_short") == 0
        first.stop()
        assert_readable(large, keys)


@pytest.mark.extended
def test_a_rollout_to_more_memory_goes_through_a_full_cluster(io):
    with cluster_of(io) as nodes:
        old = nodes.start_ready(3, "48MiB")
        keys = fill(old[0])
        for node in old:
            node.stop()
            large, = nodes.start_ready(1, "256MiB")
        assert_readable(large, keys)


def test_a_copy_accepts_longer_values_than_its_own_limit(io):
    with cluster_of(io) as nodes:
        first, _, third = nodes.start_ready(3, "64MiB")
        assert first.call("PUT", "/long?w=all&timeout=30s", bytes(3 << 20)).status == 201
        third.stop()
        nodes.limits = {"value": 1 << 20}
        strict, = nodes.start_ready(1, "64MiB")
        assert strict.call("GET", "/long").body == bytes(3 << 20)


def test_cores_without_partitions_know_that_the_data_fits_on_the_smaller_nodes(io):
    with cluster_of(io) as nodes:
        started = [nodes.start(memory, cores="8") for memory in ("256MiB", "256MiB", "1GiB")]
        for node in started:
            until(lambda node=node: all(node.is_ready() for _ in range(20)), "each core says that the node is ready")
