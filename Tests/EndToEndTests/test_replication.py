"""Real nodes on a network of their own hold every write several times: one is killed, others come and go."""

import json
import operator
import os
import threading
import time

import pytest

from load import lacking
from node import until
from timing import within

HOSTS = 3


class Writers:
    """Clients that write counters without a pause, and what they were told."""

    def __init__(self, nodes, keys=300):
        self.acknowledged = {}
        self.times = []
        self.refused = {}
        self._stop = False
        self._threads = [threading.Thread(target=self._write, args=(node, f"w{number}", keys))
                         for number, node in enumerate(nodes)]
        for thread in self._threads:
            thread.start()

    def _write(self, node, name, keys):
        connection = node.connect()
        number = 0
        while not self._stop:
            key = f"{name}-{number % keys}"
            answer = connection.call("PUT", f"/{key}?timeout=3s", str(number).encode())
            if answer.status in (200, 201):
                self.acknowledged[key] = number
                self.times.append((time.monotonic(), key))
            else:
                self.refused[answer.status] = self.refused.get(answer.status, 0) + 1
            number += 1

    def stop(self):
        self._stop = True
        for thread in self._threads:
            thread.join()

    def lost(self, nodes):
        """Acknowledged writes that a node doesn't have, or has something older instead of."""
        return lacking(self.acknowledged, nodes, operator.ge)


def fill(node, count):
    until(lambda: all(node.call("PUT", f"/k{number}", f"v{number}").status in (200, 201) for number in range(count)),
          "writes taken everywhere")


def held(node, count):
    return sum(node.call("GET", f"/k{number}").body == f"v{number}".encode() for number in range(count))


@pytest.mark.parametrize("victim_leads", [False, True], ids=["a duck", "the goose"])
@pytest.mark.both_backends
def test_no_acknowledged_write_is_lost_when_a_node_is_killed(cluster, victim_leads, record_property):
    nodes = cluster.start()
    cluster.until_one(nodes)
    fill(nodes[0], 100)
    goose = cluster.goose()
    victim = next(node for node in nodes if (node is goose) == victim_leads)
    others = [node for node in nodes if node is not victim]
    ring = {key: victim.call("GET", f"/v1/ring?key={key}").json().get("owner") for key in
            [f"w{n}-{k}" for n in range(2) for k in range(300)]}
    name = cluster.status(victim)["node"]["name"]
    long = [key for key in (f"long-{number}" for number in range(40))
            if victim.call("GET", f"/v1/ring?key={key}").json()["owner"] == name][:4]
    long = {key: os.urandom(200_000) for key in long}
    writers = Writers(others)
    until(lambda: len(writers.times) > 200, "writes under way")
    lost = [cluster.metric(node, "kvd_links_lost_total") for node in others]
    killed = time.monotonic()
    cluster.kill(victim)
    until(lambda: all(cluster.metric(node, "kvd_links_lost_total") > count for node, count in zip(others, lost)),
          "both noticed")
    # Values too long for a frame wait for the new owner like others; a node without a leader refuses both.
    for number, (key, value) in enumerate(long.items()):
        def put():
            answer = others[number % 2].call("PUT", f"/{key}?timeout=20s", value)
            assert answer.status in (200, 201) or victim_leads and answer.status == 503, answer.body
            return answer.status != 503

        until(put, "a long value is taken", 20)

    def after():
        return [at for at, key in list(writers.times) if at > killed + 0.05 and ring[key] == name]

    until(lambda: len(after()) > 100, "writes on the dead node's partitions", 20)
    writers.stop()
    gap = min(after()) - killed
    record_property("seconds_to_first_write", gap)
    print(f"{cluster.io}: first acknowledged write on the dead node's partitions after {gap:.2f} s")
    assert within(gap, 10)  # 1.1 to 1.5 s on a quiet machine; a busy one must not fail
    assert set(writers.refused) <= {503, 504}
    assert writers.lost(others) == []
    assert [held(node, 100) for node in others] == [100, 100]
    assert all(node.call("GET", f"/{key}").body == value for node in others for key, value in long.items())


def test_a_node_is_ready_with_its_copies_and_says_what_it_received(cluster):
    first, = cluster.start([cluster.network.hosts[0]])
    fill(first, 500)
    others = cluster.start(cluster.network.hosts[1:])
    for node in others:
        # It has been ready once: nothing is refused from its first request on.
        assert {node.call("PUT", f"/{node.host.address}-{number}", b"x").status for number in range(200)} == {201}
        assert "[+]replicas: 1024 of 1024 in sync" in node.call("GET", "/readyz?verbose").body.decode()
        assert held(node, 500) == 500
        received = [line for line in map(json.loads, node.lines) if line.get("type") == "SYNC"]
        assert 0 < len(received) <= 6 and received[-1]["missing"] == 0
        assert {line["from"] for line in received} <= {"n1", "n2", "n3"}
        assert sum(line["partitions"] for line in received) >= 1024
        assert sum(line["records"] for line in received) >= 500
        assert sum(line["bytes"] for line in received) >= 500 * 32

    def checksums():
        return {cluster.view(node)["checksum"] for node in cluster}

    until(lambda: len(checksums()) == 1 and None not in checksums(), "all have the same data")


def test_nodes_join_and_leave_under_load_without_a_lost_write(cluster):
    first, = cluster.start([cluster.network.hosts[0]])
    fill(first, 500)
    large = os.urandom(2_000_000)
    assert first.call("PUT", "/large", large).status == 201
    writers = Writers([first])
    others = cluster.start(cluster.network.hosts[1:])
    cluster.until_one([first, *others])

    def is_spread():
        members = cluster.view(first)["members"]
        return all(member["replicas"] == 1024 and member["partitions"] > 200 for member in members)

    until(is_spread, "a balanced cluster", 15)
    done = len(writers.times)
    until(lambda: len(writers.times) > done + 100, "writes on the balanced cluster")
    writers.stop()
    # Nothing but a retriable refusal, and few of these: while a partition moves.
    assert set(writers.refused) <= {503} and sum(writers.refused.values()) < len(writers.times) / 10
    assert writers.lost([first, *others]) == []
    for node in (first, *others):
        assert held(node, 500) == 500
        assert node.call("GET", "/large").body == large
    first.stop()
    assert [held(node, 500) for node in others] == [500, 500]
    assert all(node.call("GET", "/large").body == large for node in others)
    assert writers.lost(others) == []
