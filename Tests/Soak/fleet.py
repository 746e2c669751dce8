"""The nodes of a soak run, what they used, and clients that find another node when theirs fails."""

import itertools
import os
import re
import shutil
import signal
import threading
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import frames
import http1
from node import Node, lasts

PARTITIONS = 1024
COPIES = 3
# What a client sees of a node that stops, dies or hangs.
CONNECTION_ERRORS = (OSError, http1.Closed, frames.Closed)
RETRYABLE = (429, 503, 504)


class Stopped(Exception):
    """The run is over; threads that wait or retry end with this."""


def parallel(function, items):
    """Calls `function` for each item on a thread of its own. Returns the results, or raises the first error."""
    items, results, errors = list(items), {}, []
    finished = threading.Semaphore(0)

    def call(number, item):
        try:
            results[number] = function(item)
        except Exception as error:
            errors.append(error)
        finished.release()

    for pair in enumerate(items):
        threading.Thread(target=call, args=pair, daemon=True).start()
    for _ in items:
        finished.acquire()
        if errors:
            raise errors[0]
    return [results[number] for number in range(len(items))]


def process_memory(pid, field="VmHWM"):
    """Bytes of a field of /proc/PID/status; 0 if the process has exited."""
    try:
        found = re.search(rf"{field}:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    except OSError:
        return 0
    return int(found[1]) << 10 if found else 0


class Member(Node):
    """One process. Its successor on the same host has the same name and another label."""

    def __init__(self, host, name, label, binary, options):
        super().__init__("--name", name, "--cores", "8", *options, memory=None, host=host, binary=binary,
                         is_ready=False)
        self.name, self.label = name, label
        self.may_exit = False
        # Resident bytes over its life and in the current phase; CPU seconds, or None if the binary has no such gauge.
        self.peak = self.phase_peak = 0
        self.longest_turn = None
        self.cpu_seconds = 0

    def sample_process(self):
        if self.process.returncode is None:
            with suppress(OSError):
                self.cpu_seconds = self.cpu_ticks() / os.sysconf("SC_CLK_TCK")
            self.phase_peak = max(self.phase_peak, process_memory(self.process.pid))
            self.peak = max(self.peak, self.phase_peak)

    def reset_phase_peak(self):
        self.sample_process()
        # Resets VmHWM: see proc(5).
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")
        self.phase_peak = 0


class Fleet:
    """Nodes on the hosts of a network. The last host is that of the clients."""

    def __init__(self, network, binary, folder):
        self.network, self.binary = network, binary
        # Each host has its data directory in here.
        self.data = Path(folder, "data")
        self.data.mkdir()
        # For nodes that start from now on.
        self.options = []
        *self.hosts, self.client_host = network.hosts
        # The nodes that clients may use, and all that were ever started.
        self.nodes, self.started = [], []
        self.retries = Counter()
        # What the run is waiting for, for the message when a deadline passes.
        self.waiting_for = None
        self.is_stopped = False
        self._turns = itertools.count()

    def pause(self, seconds):
        if self.is_stopped:
            raise Stopped
        lasts(seconds)

    def wait(self, condition, what):
        """Waits until `condition` holds. The deadline of the phase bounds this."""
        self.waiting_for = what
        while not condition():
            self.pause(0.1)
        self.waiting_for = None

    # Processes

    def start(self, host=None):
        """Starts a node, by default on the first free host. It isn't ready yet."""
        host = host or next(host for host in self.hosts if all(node.host is not host for node in self.nodes))
        name = f"n{self.hosts.index(host) + 1}"
        life = 1 + sum(node.name == name for node in self.started)
        node = Member(host, name, f"{name}.{life}", self.binary, ["--data-dir", str(self.data / name), *self.options])
        self.started.append(node)
        self.nodes = [*self.nodes, node]
        return node

    def found(self, count):
        """Starts a new cluster."""
        self.wait_ready(self.start())
        for _ in range(count - 1):
            self.start()
        self.wait_balanced()

    def stop(self, *nodes):
        """Stops nodes with SIGTERM, and requires exit code 0."""
        def has_exited(node):
            self.sample(node)
            return node.process.poll() is not None

        self._signal(nodes, signal.SIGTERM)
        for node in nodes:
            self.wait(lambda: has_exited(node), f"{node.label} to exit after SIGTERM")
            assert node.wait() == 0, f"{node.label} exited with code {node.process.returncode} after SIGTERM"
        self.nodes = [other for other in self.nodes if other not in nodes]

    def kill(self, *nodes):
        self._signal(nodes, signal.SIGKILL)
        self.nodes = [other for other in self.nodes if other not in nodes]
        for node in nodes:
            assert node.wait(60) == -signal.SIGKILL, f"{node.label} exited with code {node.process.returncode}"

    def _signal(self, nodes, number):
        for node in nodes:
            self.sample(node)
        for node in nodes:
            node.may_exit = True
            node.send_signal(number)

    def erase_data(self):
        for directory in self.data.iterdir():
            shutil.rmtree(directory)

    def crashed(self):
        return [node for node in self.started if not node.may_exit and node.process.poll() is not None]

    def close(self, log_folder=None):
        """Ends all nodes, and writes their logs if a folder is given."""
        self.is_stopped = True
        for node in self.started:
            node.process.kill()
        for node in self.started:
            node.wait(60)
            node.folder.cleanup()
            if log_folder:
                Path(log_folder, f"{node.label}.log").write_text("\n".join(node.lines) + "\n")
        self.erase_data()

    # Requests

    def next_node(self):
        nodes = self.nodes
        if not nodes:
            raise ConnectionError("no node is running")
        return nodes[next(self._turns) % len(nodes)]

    def http(self, node, timeout=20):
        return self.client_host.inside(lambda: http1.Connection(node.address, timeout=timeout))

    def frames(self, node):
        connection = self.client_host.inside(lambda: frames.FrameConnection(node.peer_address))
        connection.takes_stale = True
        return connection

    def request(self, node, target, timeout=20):
        """The response to a GET; None if the node is unreachable."""
        try:
            with self.http(node, timeout) as connection:
                return connection.call("GET", target)
        except CONNECTION_ERRORS:
            return None

    def get(self, node, target):
        """The response if its status is 200, else None."""
        response = self.request(node, target)
        return response if response and response.status == 200 else None

    def json(self, node, target):
        response = self.get(node, target)
        return response and response.json()

    def metrics(self, node):
        """The node's metrics that have no labels; empty if it can't be reached."""
        response = self.get(node, "/metrics")
        pairs = re.findall(r"^(\w+) (\S+)$", response.body.decode(), re.MULTILINE) if response else []
        return {name: float(value) for name, value in pairs}

    def sample(self, node):
        node.sample_process()
        node.longest_turn = self.metrics(node).get("kvd_turn_max_cpu_seconds", node.longest_turn)

    # The cluster

    def named(self, name):
        return next(node for node in self.nodes if node.name == name)

    def ring(self):
        with Client(self) as client:
            return client.expect("GET", "/v1/ring").json()["partitions"]

    def wait_ready(self, node):
        self.wait(lambda: self.get(node, "/readyz"), f"/readyz of {node.label}")

    def wait_balanced(self):
        self.wait(self._is_balanced, f"{len(self.nodes)} ready members with all copies and even shares")

    def _is_balanced(self):
        if not all(self.get(node, "/readyz") for node in self.nodes):
            return False
        # Not /v1/cluster, which makes the nodes compute digests.
        statuses = [self.json(node, "/") for node in self.nodes]
        ring = self.json(self.nodes[0], "/v1/ring")
        if not ring or not all(statuses) or {status["epoch"] for status in statuses} != {ring["epoch"]}:
            return False
        if {member["id"] for member in ring["nodes"]} != {status["node"]["id"] for status in statuses}:
            return False
        copies = min(COPIES, len(self.nodes))
        owned = Counter(partition["owner"] for partition in ring["partitions"])
        return all(owned[node.name] > 0.7 * PARTITIONS / len(self.nodes) for node in self.nodes) and all(
            partition["state"] == "active" and len(partition["synced"]) == copies
            and set(partition["synced"]) == set(partition["replicas"]) for partition in ring["partitions"])


class Client:
    """An HTTP client that repeats a request, at the next node, until it gets a definite response."""

    # Longer than a stop and a restart of all nodes take.
    RETRY_SECONDS = 240

    def __init__(self, fleet):
        self.fleet = fleet
        self._connection = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        if self._connection:
            self._connection.close()
        self._connection = None

    def call(self, method, target, body=None, headers=None):
        deadline = time.monotonic() + self.RETRY_SECONDS
        while True:
            try:
                self._connection = self._connection or self.fleet.http(self.fleet.next_node())
                response = self._connection.call(method, target, body, headers)
            except CONNECTION_ERRORS as error:
                reason, detail = "connection", repr(error)
            else:
                if response.header("connection") == "close":
                    self.close()
                if response.status not in RETRYABLE:
                    return response
                reason, detail = str(response.status), response.body[:300]
            self.close()
            self.fleet.retries[reason] += 1
            assert time.monotonic() < deadline, f"{method} {target} failed for {self.RETRY_SECONDS} s: {detail}"
            self.fleet.pause(0.05)

    def expect(self, method, target, body=None, headers=None, statuses=(200, 201)):
        response = self.call(method, target, body, headers)
        assert response.status in statuses, f"{method} {target}: {response.status} {response.body[:300]}"
        return response
