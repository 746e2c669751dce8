"""What operators do on purpose while clients go on: restart every node, one after the other."""

import os
import signal
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

from latency import percentile, undisturbed, watching
from load import Load
from node import lasts, until

HOSTS = 4


@pytest.mark.alone
def test_all_nodes_are_restarted_under_load(cluster, record_property):
    hosts = cluster.network.hosts[:3]
    cluster.start(hosts)
    until(lambda: cluster.is_balanced([cluster.nodes[host] for host in hosts]), "a balanced cluster", 15)
    with watching(os.sched_getaffinity(0)) as absences:
        load = Load(cluster, cluster.network.hosts[3]).start()
        lasts(1)
        began = time.monotonic()
        for host in hosts:
            node = cluster.nodes[host]
            node.send_signal(signal.SIGTERM)
            assert node.wait(20) == 0
            cluster.start([host])
            until(lambda: cluster.is_balanced([cluster.nodes[host] for host in hosts]), "a balanced cluster", 15)
        ended = time.monotonic()
        load.stop()
    samples = [(due, took) for due, took, _ in load.answers if began <= due < ended]
    kept = undisturbed(samples, *absences)
    away = max(sum(end - start for start, end in spans) for spans in absences) / (ended - began)
    print(f"{cluster.io}: restarted in {ended - began:.1f} s, before: {load.summary(0, began)}")
    print(f"meanwhile: {load.summary(began, ended)}")
    # What of it is the machine's.
    print(f"a processor was away for {away:.2%} of the time; {len(kept) / len(samples):.1%} of the requests were "
          f"undisturbed: p99 {1000 * percentile(0.99, kept):.2f}, p99.9 {1000 * percentile(0.999, kept):.2f}, "
          f"most {1000 * max(kept):.1f} ms")
    worst = load.percentile(0.999, began, ended)
    record_property("milliseconds_p999", worst)
    assert load.failures == [], "\n".join(f"{due - began:.2f} {what}" for due, what in load.failures[:20])
    assert load.lost([cluster.nodes[host] for host in hosts]) == []
    # The aim is 50 ms; the bound leaves room for a machine that does other things as well.
    assert worst < 250


@contextmanager
def hogs(count):
    """So many processes that only compute."""
    processes = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(count)]
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


@pytest.mark.alone
def test_a_starved_node_leaves_without_a_failed_request(cluster):
    """Each node in turn hardly gets a processor while it leaves: all that may happen in between does."""
    hosts = cluster.network.hosts[:3]
    cluster.start(hosts)
    until(lambda: cluster.is_balanced([cluster.nodes[host] for host in hosts]), "a balanced cluster", 15)
    with hogs(len(os.sched_getaffinity(0))):
        load = Load(cluster, cluster.network.hosts[3], rate=800, clients=16).start()
        lasts(1)
        for host in hosts:
            node = cluster.nodes[host]
            for thread in os.listdir(f"/proc/{node.process.pid}/task"):
                os.setpriority(os.PRIO_PROCESS, int(thread), 10)
            node.send_signal(signal.SIGTERM)
            assert node.wait(40) == 0
            cluster.start([host])
            until(lambda: cluster.is_balanced([cluster.nodes[host] for host in hosts]), "a balanced cluster", 40)
        load.stop()
    print(f"{cluster.io}: {load.summary()}")
    assert load.failures == [], "\n".join(what for _, what in load.failures[:20])
    assert load.lost([cluster.nodes[host] for host in hosts]) == []
