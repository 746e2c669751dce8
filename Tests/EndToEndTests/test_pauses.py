"""Paused processes and virtual machines, and --timeout-scale."""

import itertools
import signal
import struct
import time
from contextlib import contextmanager

import pytest

import snapshots
from http1 import request
from node import lasts, run_kvd, until
from pipelines import metric
from preloads import compile_library

HOSTS = 3


@contextmanager
def paused(nodes, seconds):
    """Stops the nodes. The body runs at the end of the pause."""
    for node in nodes:
        node.send_signal(signal.SIGSTOP)
    try:
        lasts(seconds)
        yield
    finally:
        for node in nodes:
            node.send_signal(signal.SIGCONT)


def generations(cluster):
    """The terms and topology versions, which any election or failover raises."""
    views = [cluster.view(node) for node in cluster]
    return max(view["term"] for view in views), max(view["epoch"] for view in views)


@pytest.fixture
def machines(cluster, tmp_path):
    return start_machines(cluster, tmp_path)


def start_machines(cluster, tmp_path, options=lambda host: (), copies=3):
    """Three nodes, each with the file that sets its clocks back."""
    library = compile_library("stopped_clocks", tmp_path)
    files = {}
    for host in cluster.network.hosts:
        file = tmp_path / host.port
        file.write_bytes(bytes(16))
        node, = cluster.start([host], "--expect", "3", "--replicas", str(copies), *options(host), is_ready=False,
                              environment={"LD_PRELOAD": library, "STOPPED_CLOCKS": str(file)})
        files[node] = file
    cluster.until_one()
    cluster.until_in_step(list(files), copies)
    return files


def set_back(file, monotonic, wall):
    with file.open("r+b") as opened:
        opened.write(struct.pack("qq", monotonic, wall))


@pytest.mark.extended
@pytest.mark.parametrize("is_leader, is_wall_stepped", [(True, True), (False, False)])
def test_keys_expire_on_time_after_a_pause_that_stopped_the_clock(cluster, machines, is_leader, is_wall_stepped):
    leader = cluster.goose()
    node = next(node for node in machines if (node is leader) == is_leader)
    lasts(11)  # the cluster is no longer new
    assert node.call("PUT", "/old?ttl=60s", "v").status == 201
    with paused([node], 6.05):
        set_back(machines[node], 6, 0 if is_wall_stepped else 6)
    cluster.until_one()
    cluster.until_in_step(list(machines))
    for number in range(30):
        assert node.call("PUT", f"/lock{number}?ttl=5s", "v").status == 201
        for other in machines:
            until(lambda other=other, key=f"/lock{number}": other.call("GET", key).status == 200, "the lock exists", 2)


@pytest.mark.extended
def test_a_node_that_missed_a_pause_of_the_others_does_not_shorten_a_lock(cluster, machines):
    absent, *majority = machines
    cluster.network.isolate(absent.host)
    with paused(majority, 6.05):
        for node in majority:
            set_back(machines[node], 6, 0)
    until(lambda: majority[0].call("PUT", "/lock?ttl=100s", "v").status < 300, "the majority resumes", 30)
    expiry = time.monotonic() + 100
    cluster.network.restore()
    cluster.until_one()
    cluster.until_in_step(list(machines))
    # If the node returned before it was marked down, its copies count as in step while TCP still retransmits the write.
    until(lambda: absent.call("GET", "/lock").status == 200, "the lock reaches the node that was cut off", 20)
    for node in machines:
        remaining = int(node.call("GET", "/lock").header("Kvd-TTL").removesuffix("ms")) / 1000
        assert remaining == pytest.approx(expiry - time.monotonic(), abs=3)


@pytest.mark.extended
def test_fencing_tokens_increase_if_a_node_returns_right_after_a_pause_of_both_clocks(cluster, tmp_path):
    # The scale leaves several seconds in which the absent node can return without having been marked down.
    machines = start_machines(cluster, tmp_path, lambda host: ("--timeout-scale", "8"))
    leader = cluster.goose()
    absent = next(node for node in machines if node is not leader)
    majority = [node for node in machines if node is not absent]
    cluster.network.isolate(absent.host)
    with paused(majority, 20.05):
        for node in majority:
            set_back(machines[node], 20, 20)

    def acquire(key):
        """Returns the fencing token, or None if the lock is taken or unavailable."""
        response = leader.call("PUT", f"/{key}?ttl=15s&timeout=300ms", "v", headers={"If-None-Match": "*"})
        if response.status != 201:
            return None
        _, epoch, offset = response.header("ETag").strip('"').split("-")
        return int(epoch), int(offset)

    numbers = itertools.count()

    def acquire_any():
        """Each attempt uses another key, since some are on the absent node."""
        key = f"lock{next(numbers)}"
        token = acquire(key)
        return token and (key, token)

    key, first = until(acquire_any, "the majority resumes", 30)
    cluster.network.restore()
    assert until(lambda: acquire(key), "the lock has a second holder", 60) > first


@pytest.mark.extended
def test_the_directory_of_a_node_that_missed_a_pause_expires_no_key_in_a_merged_snapshot(cluster, tmp_path):
    directories = {host: tmp_path / f"data-{host.port}" for host in cluster.network.hosts}
    machines = start_machines(cluster, tmp_path, lambda host: ("--data-dir", str(directories[host])), copies=1)
    absent, *majority = machines
    assert absent.call("PUT", "/first?sync=true", "v").status == 201
    for path in directories.values():
        until(lambda path=path: "node: " in run_kvd("inspect", str(path)).stdout, "the journal has a manifest")
    cluster.network.isolate(absent.host)
    with paused(majority, 12.05):
        for node in majority:
            set_back(machines[node], 12, 0)
    numbers = itertools.count()

    def take_lock():
        """Each attempt uses another key, since some are on the absent node."""
        key = f"lock{next(numbers)}"
        return majority[0].call("PUT", f"/{key}?ttl=5s&sync=true&timeout=300ms", "v").status == 201 and key

    key = until(take_lock, "the majority resumes", 30)
    for node in machines:
        cluster.kill(node)
    file = tmp_path / "merged.kvd"
    done = run_kvd("snapshot", str(file), *(f"--from={directory}" for directory in directories.values()))
    assert done.returncode == 0, done
    assert ("default", key) in snapshots.read(file.read_bytes()).values


def pause_and_isolate(cluster, machines, node):
    """Pauses a node for 2 s, which its monotonic clock misses. It resumes cut off from the others."""
    with paused([node], 0.05):
        began = time.monotonic()
        cluster.network.isolate(node.host)
        lasts(max(0, began + 2 - time.monotonic()))
        set_back(machines[node], 2, 0)


def test_a_resumed_node_does_not_use_a_lease_from_before_its_pause(cluster, machines):
    node = cluster.goose()
    assert node.call("PUT", "/key", "v").status == 201
    pause_and_isolate(cluster, machines, node)
    assert node.call("GET", "/readyz").status == 503


@pytest.mark.alone
def test_a_resumed_node_shows_no_value_that_expired_during_its_pause(cluster, machines):
    node = cluster.goose()
    assert node.call("PUT", "/lasting?ttl=1h&w=all", "v").status == 201
    assert node.call("PUT", "/short?ttl=1900ms&w=all", "v").status == 201
    pause_and_isolate(cluster, machines, node)
    assert node.call("GET", "/lasting").status == 200
    # 404 if the pause took so much longer than 2 s that the value has expired by the node's own time.
    assert node.call("GET", "/short").status in (503, 404)


def test_a_pause_of_all_nodes_causes_no_failover(cluster):
    cluster.cores = 2
    nodes = cluster.start_in_step("--expect", "3")
    assert nodes[0].call("PUT", "/key", "v").status == 201
    before = generations(cluster)
    for first in range(3):
        with paused(nodes[first:] + nodes[:first], 3):
            pass
        lasts(1.5)
        assert nodes[first].call("PUT", "/key", "v").status == 200
    assert generations(cluster) == before


@pytest.mark.alone
def test_a_pause_of_all_nodes_removes_no_copy_that_has_yet_to_acknowledge(cluster):
    nodes = cluster.start_in_step("--expect", "3")
    assert nodes[0].call("PUT", "/key", "v").status == 201
    before, leader = generations(cluster), cluster.goose()
    first, second = (node for node in nodes if node is not leader)
    with leader.connect() as connection, paused([first], 0):
        connection.send(b"".join(request("PUT", f"/{number}", b"v") for number in range(50)))
        until(lambda: metric(second, "kvd_keys") > 10, "two nodes have some of the writes")
        with paused([leader, second], 3.2):
            pass
        # The owners run before the third node can acknowledge.
        assert all(node.call("GET", "/").status == 200 for node in (leader, second))
    lasts(1.5)
    assert generations(cluster) == before


@pytest.mark.extended
def test_scaled_timeouts_tolerate_a_pause_and_still_detect_a_crash(cluster):
    nodes = cluster.start_in_step("--expect", "3", "--timeout-scale", "8")
    assert nodes[0].call("PUT", "/key", "v").status == 201
    before, leader = generations(cluster), cluster.goose()
    others = [node for node in nodes if node is not leader]
    for node in (leader, others[0]):
        with paused([node], 3):
            assert others[1].is_ready()
        lasts(1)
    assert generations(cluster) == before
    cluster.kill(leader)
    until(lambda: "down" in [member["state"] for member in cluster.view(others[0])["members"]], "a failover", 30)
    for number in range(20):
        assert others[0].call("PUT", f"/{number}", "v").status == 201


@pytest.mark.parametrize("value", ["0", "11", "1.5", "2s"])
def test_an_invalid_scale_is_refused(value):
    result = run_kvd("--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--timeout-scale", value)
    assert result.returncode != 0 and "--timeout-scale takes an integer from 1 to 10" in result.stderr
