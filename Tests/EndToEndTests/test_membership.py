"""Faults that overlap with restarts, drains and scaling lose no confirmed write, and need no operator."""

import json
import signal
import time

import pytest

from node import lasts, until
from partial_faults import Roles, cut_off

HOSTS = 8
KEYS = 200
EXPECT = "--expect", "3"

pytestmark = pytest.mark.timeout(300)


def batch(node, operations, query):
    """The result of each operation; none if the whole batch is refused."""
    response = node.call("POST", f"/v1/batch?timeout=2s&{query}", json.dumps(operations))
    return response.json() if response.status == 200 else []


def write(node, prefix):
    """Writes keys with their names as values, and returns those that were confirmed."""
    keys = [f"{prefix}-{number}" for number in range(KEYS)]
    results = batch(node, [{"op": "put", "key": key, "value": key} for key in keys], "w=majority")
    return [key for key, result in zip(keys, results) if result["status"] < 300]


def wait(cluster, condition, what):
    try:
        return until(condition, what, 60, every=0.05)
    except AssertionError:
        print(cluster.report(40))
        raise


def write_all(cluster, node, prefix):
    return wait(cluster, lambda: len(keys := write(node, prefix)) == KEYS and keys, "all writes are confirmed")


def wait_until_ready(cluster, nodes):
    wait(cluster, lambda: all(map(cluster.is_ready, nodes)), "the nodes are ready")


def assert_serving(cluster, nodes, keys):
    """Each node becomes ready, has the keys, and confirms writes."""
    def read(node):
        results = batch(node, [{"op": "get", "key": key} for key in keys], "read=linearizable")
        return all(result["status"] < 500 for result in results) and results

    wait_until_ready(cluster, nodes)
    for node in nodes:
        results = wait(cluster, lambda: read(node), "all keys can be read")
        lost = sum(result.get("value") != key for key, result in zip(keys, results, strict=True))
        assert lost == 0, f"{node.host} lacks {lost} of {len(keys)} confirmed keys\n{cluster.report(40)}"
        write_all(cluster, node, "after")


def start(cluster, *hosts):
    return cluster.start(hosts, *EXPECT, is_ready=False)


def found(cluster, count=3):
    """Starts a cluster in which all nodes vote. Returns the nodes and the keys that they hold."""
    nodes = start(cluster, *cluster.network.hosts[:count])
    wait_until_ready(cluster, nodes)
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    wait(cluster, lambda: all(member(cluster, nodes[0], node)["voter"] for node in nodes), "all nodes vote")
    return nodes, write_all(cluster, nodes[0], "before")


def member(cluster, observer, node):
    """What the observer reports about a node; empty if that is not a member."""
    return next((each for each in cluster.view(observer)["members"] if each["http"] == "%s:%d" % node.address), {})


def allow(seconds, condition):
    """Lets a fault last until it has an effect that a correct cluster need not show, but at most so long."""
    deadline = time.monotonic() + seconds
    until(lambda: condition() or time.monotonic() > deadline, "the fault ends", 2 * seconds, every=0.1)


@pytest.mark.extended
def test_copies_outside_the_synced_set_survive_a_crash_of_its_last_member(cluster):
    nodes, keys = found(cluster)
    leader, blocked, paused = roles = Roles.of(nodes, cluster.goose())
    with cut_off(roles, "follower", only="tcp"):
        wait(cluster, lambda: member(cluster, leader, blocked)["replicas"] == 0, "the blocked node is out of sync")
        paused.send_signal(signal.SIGSTOP)
        allow(10, lambda: member(cluster, leader, paused)["replicas"] == 0)
        cluster.kill(leader)
    paused.send_signal(signal.SIGCONT)
    assert_serving(cluster, [blocked, paused, *start(cluster, leader.host)], keys)


@pytest.mark.extended
def test_staggered_restarts_beside_a_crashed_node_keep_the_data(cluster):
    (crashed, first, second), keys = found(cluster)
    cluster.kill(crashed)
    first.send_signal(signal.SIGTERM)
    wait(cluster, lambda: not member(cluster, second, first)["voter"], "the leaver yields")
    second.send_signal(signal.SIGTERM)
    assert first.wait(30) == 0
    assert_serving(cluster, start(cluster, first.host, crashed.host), keys)
    assert second.wait(30) == 0


@pytest.mark.extended
def test_an_isolated_leader_confirms_nothing_alone_during_a_rolling_restart(cluster):
    (stopped, *pair), keys = found(cluster)
    stopped.stop()
    leader = cluster.goose(pair)
    allow(2, lambda: not all(member(cluster, leader, node)["voter"] for node in pair))
    cluster.network.isolate(leader.host)
    start(cluster, stopped.host)
    allow(6, lambda: write(leader, "probe"))
    keys += write(leader, "isolated")
    cluster.kill(leader)
    cluster.network.heal()
    start(cluster, leader.host)
    assert_serving(cluster, [cluster.nodes[node.host] for node in (stopped, *pair)], keys)


@pytest.mark.extended
def test_replacements_join_after_a_drain_beside_a_vanished_node(cluster):
    nodes, keys = found(cluster)
    survivor, vanished, drained = Roles.of(nodes, cluster.goose())
    cluster.network.isolate(vanished.host)
    cluster.kill(vanished)
    wait(cluster, lambda: member(cluster, survivor, vanished)["state"] == "down", "the vanished node is down")
    keys += write_all(cluster, survivor, "degraded")
    drained.send_signal(signal.SIGTERM)
    # The default grace period of Kubernetes.
    allow(30, lambda: drained.process.poll() is not None)
    cluster.network.isolate(drained.host)
    cluster.kill(drained)
    assert_serving(cluster, [survivor, *start(cluster, *cluster.network.hosts[3:5])], keys)


@pytest.mark.extended
def test_leaving_voters_pass_on_their_votes_despite_a_network_outage(cluster):
    voters, keys = found(cluster, 5)
    staying = start(cluster, *cluster.network.hosts[5:])
    wait_until_ready(cluster, staying)
    cluster.until_in_step(voters + staying)
    for node in voters:
        node.send_signal(signal.SIGTERM)
    until(lambda: sum(each["replicas"] > 0 for each in cluster.view(staying[0])["members"]) <= len(staying) + 2,
          "most leaving nodes have handed over their data", 60, every=0.005)
    cluster.network.lose(100)
    lasts(4)
    cluster.network.heal()
    assert_serving(cluster, staying, keys)
    wait(cluster, lambda: all(node.process.poll() == 0 for node in voters), "the leaving nodes exit")
    assert_serving(cluster, staying, keys)


@pytest.mark.extended
def test_a_larger_and_younger_rival_becomes_unready_and_joins_when_restarted(cluster):
    older, keys = found(cluster)
    hosts = cluster.network.hosts[:7]
    options = *EXPECT, "--join", ",".join(host.address for host in hosts)
    cluster.network.split(hosts[:3], hosts[3:])
    younger = cluster.start(hosts[3:], *options, is_ready=False)
    wait_until_ready(cluster, younger)
    rival_key, *_ = write_all(cluster, younger[0], "rival")
    cluster.network.heal()
    wait(cluster, lambda: not any(map(cluster.is_ready, younger)), "the younger cluster is unready")
    assert_serving(cluster, older, keys)
    assert younger[0].call("GET", f"/{rival_key}").status == 200, "only an operator discards a history"
    for node in younger:
        node.send_signal(signal.SIGTERM)
        wait(cluster, lambda: node.process.poll() == 0, "the rival's node exits")
        assert_serving(cluster, cluster.start([node.host], *options, is_ready=False), keys)
    cluster.until_one(size=7)
