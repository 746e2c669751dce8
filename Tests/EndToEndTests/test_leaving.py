"""Signals, and what becomes of a node's data when it is told to stop: it stays until others have it."""

import signal
from contextlib import contextmanager

import pytest

from node import Node, own_cluster, until

# Bytes a second that a node sends to one that is brought in step: as if it had very much.
SLOW = {"catchUpRate": 1024}
KEYS = 60


@contextmanager
def nodes(io, count, *arguments, limits=None, memory="64MiB", confine=None):
    """So many nodes of one cluster on this machine; what is left of them at the end is killed."""
    name = own_cluster()
    started = []
    try:
        for number in range(count):
            started.append(Node("--cluster", name, "--cores", "1", "--name", f"n{number + 1}", "--expect", str(count),
                                *arguments, io=io, limits=limits, memory=memory, confine=confine, is_ready=False))
        for node in started:
            until(node.is_ready, "the nodes are one cluster", 20)
        yield started
    finally:
        for node in started:
            node.process.kill()
            node.process.wait()
            node.folder.cleanup()


def fill(node):
    for number in range(KEYS):
        assert node.call("PUT", f"/k{number}", b"%d" % number * 3000).status == 201


def lacks(node):
    """Keys that can't be read at a node."""
    return [number for number in range(KEYS) if node.call("GET", f"/k{number}").status != 200]


@contextmanager
def newcomer(io, first, limits):
    """A second node that has just joined the cluster of `first`, and receives what that has."""
    second = Node("--cluster", first.name, "--cores", "1", "--name", "late", io=io, limits=limits, memory="64MiB",
                  is_ready=False)
    try:
        until(lambda: len(first.call("GET", "/v1/cluster").json()["members"]) == 2, "it is a member")
        yield second
    finally:
        second.process.kill()
        second.process.wait()
        second.folder.cleanup()


@contextmanager
def lone(io, limits=None):
    """A node with data, and its cluster's name in `name`."""
    name = own_cluster()
    node = Node("--cluster", name, "--cores", "1", "--name", "first", io=io, limits=limits, memory="64MiB")
    node.name = name
    try:
        fill(node)
        yield node
    finally:
        node.process.kill()
        node.process.wait()
        node.folder.cleanup()


def leaving(node):
    """What its probe says of its leaving; empty while nothing does."""
    text = node.call("GET", "/readyz?verbose").body.decode()
    return [line for line in text.splitlines() if line.startswith("[!]leaving: ")]


class TestData:
    def test_a_node_stays_until_the_only_other_one_has_all(self, io):
        with lone(io) as first, newcomer(io, first, None) as second:
            first.send_signal(signal.SIGTERM)
            assert first.wait(60) == 0
            assert lacks(second) == []

    def test_three_of_four_leave_together_and_nothing_is_lost(self, io):
        with nodes(io, 4) as all_nodes:
            fill(all_nodes[0])
            for node in all_nodes[1:]:
                node.send_signal(signal.SIGTERM)
            assert [node.wait(60) for node in all_nodes[1:]] == [0, 0, 0]
            until(lambda: lacks(all_nodes[0]) == [], "the last one has all")
            assert all_nodes[0].call("PUT", "/more", b"1").status == 201

    @pytest.mark.parametrize("role", ["goose", "duck"])
    def test_one_of_three_leaves_and_another_crashes(self, io, role):
        def cluster(node):
            return node.call("GET", "/v1/cluster").json()

        with nodes(io, 3, "--replicas", "2", limits={"catchUpRate": 16 << 10}) as (first, *others):
            fill(first)
            for node in (first, *others):
                until(lambda node=node: b"\nkvd_cluster_partitions_short 0" in node.call("GET", "/metrics").body,
                      "each partition has two copies", 30)
            first.send_signal(signal.SIGTERM)
            # Long enough for it to lose its vote, were that taken at once.
            epoch = cluster(first)["epoch"]
            until(lambda: cluster(others[0])["epoch"] > epoch + 20, "partitions move", 20)
            victim, = until(lambda: [node for node in others if node.call("GET", "/").json()["status"] == role][:1],
                            "one that stays has the role")
            assert first.process.poll() is None
            name = f"n{others.index(victim) + 2}"
            victim.process.kill()
            last, = (node for node in others if node is not victim)
            until(lambda: f"kvd recover --lost {name}" in "".join(leaving(first)), "it waits for the operator", 90)
            until(lambda: all(last.call("PUT", f"/new{number}?timeout=1s", b"1").status < 300 for number in range(50)),
                  "the leaver has the second copy of every partition", 60)
            for node in (first, last):
                assert node.call("POST", f"/v1/recover?lost={name}").status < 300
            assert first.wait(30) == 0
            until(lambda: lacks(last) == [], "the last one has all")
            assert last.call("PUT", "/more", b"1").status == 201

    def test_nodes_that_all_leave_together_end_soon(self, io):
        with nodes(io, 3) as all_nodes:
            fill(all_nodes[0])
            for node in all_nodes:
                node.send_signal(signal.SIGTERM)
            assert [node.wait(10) for node in all_nodes] == [0, 0, 0]

    def test_it_says_what_it_waits_for_and_a_second_signal_gives_that_up(self, io):
        with lone(io, SLOW) as first, newcomer(io, first, SLOW) as second:
            first.send_signal(signal.SIGTERM)
            line = until(lambda: leaving(first), "the probe tells what is left")[0]
            assert "partitions" in line and "keys" in line and "KiB" in line, line
            said = until(
                lambda: [event for event in first.events if event.get("type") == "LEAVING" and "keys" in event],
                "the log tells it, too", 20)[0]
            assert 0 < int(said["keys"]) <= KEYS and int(said["bytes"]) > 0 and int(said["partitions"]) > 0, said
            # It serves meanwhile, also through the other one.
            until(lambda: first.call("PUT", "/meanwhile", b"1").status in (200, 201), "a write is taken", 20)
            until(lambda: second.call("GET", "/meanwhile").status == 200, "the other one has it", 20)
            first.send_signal(signal.SIGTERM)
            assert first.wait(10) == 4
            lost = [event for event in first.events if event.get("type") == "GIVENUP"]
            assert len(lost) == 1 and lost[0]["level"] == "error" and int(lost[0]["keys"]) > 0, lost

    def test_a_time_limit_that_was_set_counts(self, io):
        with lone(io, {**SLOW, "leaveTimeout": 700}) as first, newcomer(io, first, SLOW):
            first.send_signal(signal.SIGTERM)
            assert first.wait(15) == 4

    def test_ending_early_without_a_loss_is_no_failure(self, io):
        with nodes(io, 3, limits={"leaveTimeout": 1}) as all_nodes:
            fill(all_nodes[0])
            until(lambda: all(lacks(node) == [] for node in all_nodes), "all copies are in step")
            all_nodes[0].send_signal(signal.SIGTERM)
            assert all_nodes[0].wait(15) == 0


@pytest.mark.both_backends
class TestSignals:
    def test_a_closed_terminal_has_it_leave(self, io):
        # The tests themselves may run under nohup.
        with nodes(io, 2, confine=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL)) as (first, second):
            fill(first)
            first.send_signal(signal.SIGHUP)
            first.send_signal(signal.SIGHUP)
            assert first.wait(60) == 0
            assert [event for event in first.events if event.get("type") == "LEAVING"]
            assert lacks(second) == []

    def test_nohup_keeps_it(self, start):
        node = start(confine=lambda: signal.signal(signal.SIGHUP, signal.SIG_IGN))
        node.send_signal(signal.SIGHUP)
        node.alive()

    @pytest.mark.parametrize("number", [signal.SIGUSR1, signal.SIGUSR2])
    def test_signals_that_mean_something_to_others_do_no_harm(self, start, number):
        node = start()
        node.send_signal(number)
        node.alive()
