"""The scenario drivers of the client libraries (see Clients/README.md), and a cluster for them on loopback."""

import contextlib
import functools
import itertools
import json
import os
import queue
import signal
import subprocess
import sys
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster
from node import ROOT, Node, free_port, own_cluster
from programs import build

NODE_LIBRARY = ROOT / "Clients/node"
PYTHON_LIBRARY = ROOT / "Clients/python"
DRIVERS = ("node", "python", "asyncio", "swift")


@functools.cache
def build_node_library():
    subprocess.run([ROOT / ".ci/node", "build"], check=True)


@functools.cache
def command(name):
    """The words of a driver's command before and after the options. Builds the driver if necessary."""
    if name == "swift":
        return [build(["scenario-driver"]) / "scenario-driver"], []
    if name == "node":
        build_node_library()
        return ["node", NODE_LIBRARY / "drivers/scenario.js"], []
    return [sys.executable, PYTHON_LIBRARY / "drivers/scenario.py"], ["blocking" if name == "python" else name]


def address(pair):
    return "{}:{}".format(*pair)


class Failure(Exception):
    """A typed error of a library."""

    def __init__(self, line):
        super().__init__(line)
        self.kind = (line["error"], line.get("status"))
        self.code = line.get("code")


class Driver:
    """A program with one client. `driver.get(map="m", key="k")` returns the result of that request."""

    def __init__(self, name, nodes=(), host=None, **options):
        self.name = name
        options = {"http": [address(node.address) for node in nodes],
                   "peer": [address(node.peer_address) for node in nodes], **options}
        before, after = command(name)
        self.process = (host.popen if host else subprocess.Popen)(
            [*map(str, before), json.dumps(options), *after], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": str(PYTHON_LIBRARY / "src")})
        self._exit_code = 0
        self._ids = itertools.count(1)
        self._lines = defaultdict(queue.SimpleQueue)
        self._lock = threading.Lock()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self):
        for line in map(json.loads, self.process.stdout):
            self._lines[line["id"]].put(line)

    def start(self, op, **fields):
        """Sends a request. A trailing underscore escapes a keyword, as in `if_`."""
        with self._lock:
            number = next(self._ids)
            request = {"id": number, "op": op, **{name.rstrip("_"): value for name, value in fields.items()}}
            pending = Pending(self._lines[number])
            self.process.stdin.write(json.dumps(request).encode() + b"\n")
            self.process.stdin.flush()
        return pending

    def __getattr__(self, op):
        return lambda **fields: self.start(op, **fields).next()

    def kill(self):
        self._exit_code = -signal.SIGKILL
        self.process.kill()

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        try:
            self.process.stdin.close()
            assert failure or self.process.wait(30) == self._exit_code
        finally:
            self.process.kill()
            self.process.wait()
            self._reader.join()
            self.process.stdout.close()


class Pending:
    """The lines that a driver writes for one request."""

    def __init__(self, lines):
        self._lines = lines

    @property
    def has_line(self):
        return not self._lines.empty()

    def next(self):
        """The result, or the next event."""
        line = self._lines.get(timeout=40)
        if "error" in line:
            raise Failure(line)
        return line["event"] if "event" in line else line["result"]


@contextlib.contextmanager
def running(*arguments, **options):
    node = Node("--cores", "1", *arguments, **options)
    try:
        yield node
    finally:
        node.stop()


def failure(call, **fields):
    with pytest.raises(Failure) as caught:
        call(**fields)
    return caught.value.kind


def port_of(library, node):
    return node.peer_address if library in ("node", "swift") else node.address


class LocalCluster(Cluster):
    """Three nodes that keep their ports when they restart. It needs no privileges."""

    def __init__(self, *arguments):
        super().__init__(None, "auto")
        self._ports = [(free_port(), free_port()) for _ in range(3)]
        self._arguments = ["--cluster", own_cluster(), "--cores", "1", "--expect", "3", "--discovery", "off", "--join",
                           ",".join(f"127.0.0.1:{peer}" for _, peer in self._ports), *arguments]

    def __enter__(self):
        try:
            with ThreadPoolExecutor(3) as pool:
                list(pool.map(self.launch, range(3)))
            self.settle()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_):
        self.stop()

    def launch(self, index):
        http, peer = self._ports[index]
        if index in self.nodes:
            self.nodes[index].folder.cleanup()
        self.nodes[index] = Node("--name", f"n{index}", "--http", f"127.0.0.1:{http}", "--peer", f"127.0.0.1:{peer}",
                                 *self._arguments, memory="256MiB", is_ready=False)

    def settle(self):
        self.until_one(seconds=40)
        self.until_in_step(list(self))
