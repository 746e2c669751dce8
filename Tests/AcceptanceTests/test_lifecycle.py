"""Nodes with default options lose no confirmed write while they are restarted, scaled or upgraded, even if one crashes.

LIFECYCLE_ROUNDS is the number of rounds with a crash. LIFECYCLE_SEED is the seed of the first; by default a new one.
"""

import functools
import math
import os
import random
import signal
import time
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from bench_runs import Second, start_bench
from cluster import Cluster
from node import BINARY, until
from writers import Writers

pytestmark = pytest.mark.timeout(600)

HOSTS = 8
ROUNDS = int(os.environ.get("LIFECYCLE_ROUNDS") or 20)
SEED = int(os.environ.get("LIFECYCLE_SEED") or random.randrange(1 << 30))
# The longest delay before a crashed node is restarted: `RestartSec` of the systemd unit.
RESTART_SECONDS = 2
# Long enough for the eviction of a crashed node.
STEP_SECONDS = 90


class Deployment:
    """An orchestrator that relies only on exits and `/readyz`. While it waits, it restarts nodes, runs `kvd bench`, and
    injects the scheduled crash."""

    def __init__(self, cluster, binary):
        self.cluster, self.binary = cluster, binary
        *self.hosts, self.client = cluster.network.hosts
        self.size = 3
        self.began = time.monotonic()
        # The nodes that were signalled, with the exit codes that they may have.
        self.exit_codes = {}
        self.benches, self.next_bench = [], math.inf
        self.random, self.victim = None, None
        self.crash_at = self.restart_at = math.inf

    @property
    def nodes(self):
        return [self.cluster.nodes[host] for host in self.hosts[:self.size]]

    def note(self, message):
        print(f"{time.monotonic() - self.began:5.1f} s: {message}")

    def schedule_crash(self, seed, seconds):
        self.random = random.Random(seed)
        self.crash_at = time.monotonic() + self.random.uniform(0, seconds)

    def crash(self):
        self.victim = self.random.choice(list(self.cluster))
        self.note(f"SIGKILL to {self.victim.host}")
        self.exit_codes.setdefault(self.victim, set()).add(-signal.SIGKILL)
        self.cluster.kill(self.victim)
        self.crash_at, self.restart_at = math.inf, time.monotonic() + self.random.uniform(0, RESTART_SECONDS)

    def needs_start(self, host):
        if (node := self.cluster.nodes.get(host)) is None:
            return True
        return node.process.returncode is not None and (node is not self.victim or time.monotonic() >= self.restart_at)

    def supervise(self):
        if time.monotonic() >= self.crash_at:
            self.crash()
        for node in self.cluster.nodes.values():
            assert node.process.poll() in {None, *self.exit_codes.get(node, ())}, f"{node.host} exited unexpectedly"
        if hosts := list(filter(self.needs_start, self.hosts[:self.size])):
            self.note(f"starting {hosts}")
            self.cluster.start(hosts, binary=self.binary, memory=None, is_ready=False)
        if time.monotonic() >= self.next_bench and (ready := list(filter(self.cluster.is_ready, self.nodes))):
            self.benches.append(start_bench(self.client, ready[len(self.benches) % len(ready)], len(self.benches)))
            self.next_bench = time.monotonic() + 1

    def wait(self, condition, what):
        until(lambda: self.supervise() or condition(), what, STEP_SECONDS, every=0.05)

    def wait_until_ready(self):
        self.wait(lambda: all(map(self.cluster.is_ready, self.nodes)), f"{self.size} nodes are ready")

    def terminate(self, nodes):
        for node in nodes:
            self.note(f"SIGTERM to {node.host}")
            self.exit_codes.setdefault(node, set()).add(0)
            node.send_signal(signal.SIGTERM)
        self.wait(lambda: all(node.process.poll() is not None for node in nodes), "the leaving nodes exit")

    def rolling_restart(self):
        for number in range(self.size):
            self.terminate([self.nodes[number]])
            self.wait_until_ready()

    def scale(self, size):
        surplus, self.size = self.nodes[size:], size
        self.terminate(surplus)
        self.wait_until_ready()

    def scale_out_and_in(self):
        self.scale(7)
        if self.random:
            # Any four nodes may leave, including the founders.
            self.random.shuffle(self.hosts)
        self.scale(3)

    def wait_for_writes(self, writers):
        since, hosts = time.monotonic(), set(self.hosts[:self.size])
        self.wait(lambda: {node.host for node in writers.serving(since)} == hosts, "every node confirms writes")


@contextmanager
def under_load(network, binary=BINARY):
    """Three ready nodes under load. Afterwards, the same cluster must serve and have every confirmed write."""
    cluster = Cluster(network, "auto", cores=2)
    deployment = Deployment(cluster, binary)
    try:
        deployment.wait_until_ready()
        cluster.until_one()
        identity = cluster.view(deployment.nodes[0])["cluster"]["id"]
        _, port = deployment.nodes[0].address
        targets = [SimpleNamespace(host=host, address=(host.address, port)) for host in deployment.hosts]
        with Writers(deployment.client, targets) as writers:
            deployment.next_bench = 0
            deployment.wait_for_writes(writers)
            yield deployment
            deployment.wait_for_writes(writers)
        seconds = [Second.of(run) for run in deployment.benches]
        failed, requests = sum(second.failed for second in seconds), sum(second.requests for second in seconds)
        lost = writers.lost(deployment.nodes[0])
        deployment.note(f"lost {len(lost)} of {len(writers.acknowledged())} confirmed writes; "
                        f"{failed} of {requests} requests of kvd bench failed")
        assert lost == []
        assert {cluster.view(node)["cluster"]["id"] for node in deployment.nodes} == {identity}
        # `kvd bench` does not retry, so its requests fail when their node stops.
        assert seconds[-1].failed == 0 < seconds[-1].requests
    except Exception:
        print(cluster.report(60))
        raise
    finally:
        deployment.client.end_processes()
        cluster.stop()


@pytest.fixture(scope="module")
def duration(network):
    """Measures how many seconds a procedure takes without a crash, so that crashes can cover all of it."""
    @functools.cache
    def measure(procedure):
        with under_load(network) as deployment:
            began = time.monotonic()
            procedure(deployment)
            return time.monotonic() - began

    return measure


def test_restarting_and_scaling_lose_no_write(network):
    with under_load(network) as deployment:
        deployment.rolling_restart()
        deployment.scale_out_and_in()
        deployment.scale(1)


def test_an_upgrade_from_the_latest_release_loses_no_write(network):
    releases = os.environ.get("KVD_RELEASED", "").split()
    assert releases, "KVD_RELEASED names no binary: run `make acceptance`"
    with under_load(network, releases[-1]) as deployment:
        def level():
            return deployment.cluster.view(deployment.nodes[0])["level"]

        before, deployment.binary = level(), BINARY
        deployment.rolling_restart()
        deployment.wait(lambda: level() > before, "the feature level rises")


@pytest.mark.parametrize("number", range(ROUNDS))
@pytest.mark.parametrize("procedure", [Deployment.rolling_restart, Deployment.scale_out_and_in])
def test_one_crash_at_a_random_moment_loses_no_write(network, duration, procedure, number):
    seconds = duration(procedure)
    print(f"LIFECYCLE_SEED={SEED + number} LIFECYCLE_ROUNDS=1")
    with under_load(network) as deployment:
        deployment.schedule_crash(SEED + number, seconds)
        procedure(deployment)
        if deployment.victim is None:
            deployment.crash()
