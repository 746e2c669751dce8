"""Workers serve requests for keys over HTTP and through KVClient, while workers and nodes fail."""

import itertools
import json
import os
import signal
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

import streams
import worker
from node import Node, lasts, own_cluster, until
from worker import ask

# Short, so that tests needn't wait for workers that hang.
LIMITS = {"jobTimeout": 1000, "evictAfter": 1000}


def send_until_done(addresses, key):
    """Sends one request until a worker has done it, always under the same name; returns the sum."""
    name = uuid.uuid4().hex
    for turn in range(200):
        address = addresses[(hash(name) + turn) % len(addresses)]
        status, text = ask("POST", address, f"/v1/maps/counters/{key}?send=add&timeout=5s", b"x", name)
        if status == 200:
            return int(text)
        assert status in (0, 429, 503, 504), text
    raise AssertionError("never done")


class Workers:
    """Processes that serve requests."""

    def __init__(self):
        self.processes = []

    def start(self, *command):
        process = subprocess.Popen(command, stdout=subprocess.PIPE)
        self.processes.append(process)
        assert process.stdout.readline() == b"working\n"
        return process

    def over_http(self, nodes):
        return self.start(sys.executable, worker.__file__, *(node.url for node in nodes))

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait(20)


@pytest.fixture
def workers():
    workers = Workers()
    yield workers
    workers.stop()


@pytest.fixture
def nodes(io):
    name = own_cluster()
    with ThreadPoolExecutor(3) as pool:
        nodes = list(pool.map(lambda _: Node(
            "--cluster", name, "--expect", "3", io=io, memory="128MiB", limits=LIMITS), range(3)))
    until(lambda: all(len(node.call("GET", "/v1/cluster").json()["members"]) == 3 for node in nodes), "a cluster")
    until(lambda: nodes[0].call("PUT", "/ready?w=all", "1").status < 300, "copies")
    yield nodes
    for node in nodes:
        node.process.kill()
        node.process.wait(20)
        node.folder.cleanup()


def count_once(nodes, keys, count, disturb):
    """Sends so many requests at least, and goes on while `disturb` does its worst; each must count once."""
    addresses = [node.url for node in nodes]
    first = "/v1/maps/counters/first?send=add&timeout=5s"
    until(lambda: ask("POST", addresses[0], first, b"")[0] == 200, "a worker", 20)
    sums = [[] for _ in range(keys)]
    numbers = itertools.count()

    def send(fault):
        while (number := next(numbers)) < count or not fault.done():
            sums[number % keys].append(send_until_done(addresses, number % keys))

    with ThreadPoolExecutor(17) as pool:
        fault = pool.submit(disturb)
        for sender in [pool.submit(send, fault) for _ in range(16)]:
            sender.result(100)
        fault.result()
    alive = next(node for node in nodes if node.process.poll() is None)
    for key, told in enumerate(sums):
        assert sorted(told) == list(range(1, len(told) + 1)), f"of key {key} some were lost or counted twice"
        assert ask("GET", alive.url, f"/v1/maps/counters/{key}?read=linearizable") == (200, str(len(told)).encode())


@pytest.mark.extended
def test_each_request_counts_once_though_workers_are_killed_and_stopped(nodes, workers):
    processes = [workers.over_http(nodes[number:] + nodes[:number]) for number in range(3)]

    def disturb():
        for signals in ((signal.SIGSTOP, signal.SIGCONT), (signal.SIGKILL,)):
            for number in range(3):
                os.kill(processes[number].pid, signals[0])
                # Longer than a worker has for a request.
                lasts(1.3)
                if len(signals) == 2:
                    os.kill(processes[number].pid, signals[1])
                else:
                    processes[number] = workers.over_http(nodes)

    count_once(nodes, 20, 2000, disturb)


@pytest.mark.extended
def test_each_request_counts_once_though_a_node_is_killed(nodes, workers):
    for number in range(3):
        workers.over_http(nodes[number:] + nodes[:number])

    def disturb():
        lasts(0.5)
        nodes[1].process.kill()
        # A failover takes one to two seconds.
        lasts(3)

    count_once(nodes, 20, 1000, disturb)


def test_the_fallback_gets_the_types_that_have_no_worker(nodes):
    address = nodes[0].url
    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(ask, "GET", nodes[1].url, "/v1/maps/mixed?handle=kvd.any&wait=20s")
        until(lambda: ask("POST", address, "/v1/maps/mixed/k?send=greet&answer=ack", b"a\nb")[0] == 202, "it is taken")
        assert json.loads(worker.result()[1])["body"] == "greet\na\nb"
    assert ask("POST", address, "/v1/maps/other/k?send=greet", b"")[0] == 503


@pytest.mark.extended
def test_swift_programs_serve_requests_beside_others(programs, nodes, workers):
    program = programs / "client-checks"
    addresses = ",".join("{}:{}".format(*node.peer_address) for node in nodes)
    first = workers.start(program, addresses, "work")
    workers.over_http(nodes)

    def disturb():
        lasts(0.5)
        first.kill()
        workers.start(program, addresses, "work")
        lasts(0.5)
        nodes[2].process.kill()
        lasts(3)

    count_once(nodes, 20, 1000, disturb)


def test_a_node_that_is_cut_off_sends_its_workers_elsewhere(io):
    with streams.nodes(io, 3) as (cluster, _):
        def poll():
            return cluster[0].call("GET", "/v1/maps/counters?handle=add&wait=100ms").status

        until(lambda: all(member["voter"] for member in cluster[0].call("GET", "/v1/cluster").json()["members"]),
              "all nodes vote")
        until(lambda: poll() == 204, "there are no jobs")
        for node in cluster[1:]:
            node.send_signal(signal.SIGSTOP)
        until(lambda: poll() == 503, "the worker is refused")
