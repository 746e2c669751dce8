"""Nodes with data directories that outlive them."""

import json
import signal

from http1 import Closed
from node import Node, own_cluster, run_kvd, until


class Site:
    """Machines, each with a data directory that outlives its node."""

    def __init__(self, io, folder):
        self.io, self.folder, self.cluster, self.started = io, folder, own_cluster(), []

    def start(self, *numbers, every="1h", is_ready=True, memory="128MiB", arguments=(), **options):
        nodes = [Node("--cluster", self.cluster, "--cores", "2", "--name", f"n{number}", "--snapshot-every", every,
                      "--data-dir", str(self.folder / str(number)), *arguments, io=self.io, memory=memory,
                      is_ready=False, **options) for number in numbers]
        self.started += nodes
        for node in nodes if is_ready else []:
            until(lambda node=node: is_serving(node), "it is ready", 40)
        return nodes

    def files(self, number, pattern="*.kvd"):
        return sorted((self.folder / str(number)).glob(pattern), key=lambda path: path.name.split("-")[1:3])

    def drop_journals(self, *numbers):
        """Leaves only the snapshots, as in a directory of 0.3.0."""
        for number in numbers:
            for path in self.files(number, "journal*"):
                path.unlink()

    def until_keepers(self, *numbers):
        def count(number):
            state = self.folder / str(number) / "state"
            return state.read_text().count("keeper") if state.exists() else 0

        until(lambda: all(count(number) == min(3, len(numbers)) for number in numbers), "all know the keepers", 20)


def is_serving(node):
    """A node that has founded a cluster of its own restarts when it hears the others."""
    try:
        return node.is_ready()
    except (Closed, OSError):
        return False


def stop(nodes):
    for node in nodes:
        node.send_signal(signal.SIGTERM)
    assert [node.wait(40) for node in nodes] == [0] * len(nodes), nodes[0].lines[-20:]


def kill(nodes):
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.process.wait()


def put(node, key, value):
    until(lambda: node.call("PUT", key, value).status < 300, f"{key} is written")


def get(node, key):
    answer = node.call("GET", f"{key}?read=linearizable")
    return answer.body if answer.status == 200 else answer.status


def write(node, value, count=2000, query=""):
    for first in range(0, count, 500):
        batch = json.dumps([{"op": "put", "key": f"k{n}", "value": value} for n in range(first, first + 500)])
        assert all(result["status"] < 300 for result in node.call("POST", f"/v1/batch{query}", batch).json())


def values(node, count=2000):
    found = []
    for first in range(0, count, 500):
        batch = json.dumps([{"op": "get", "key": f"k{n}"} for n in range(first, first + 500)])
        results = node.call("POST", "/v1/batch?read=linearizable", batch).json()
        found += [each.get("value", each["status"]) for each in results]
    return set(found)


def metric(node, name):
    lines = node.call("GET", "/metrics").body.decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(name + " "))


def restored(node):
    return node.call("GET", "/v1/lost").json()["restored"]


def awaited(node):
    return until(lambda: node.call("GET", "/v1/cluster").json()["awaited_data"], "it waits", 20)


def join_other_data(node):
    """The operator lets a node join a cluster that lacks its data."""
    until(lambda: "stop that cluster" in awaited(node), "it asks the operator")
    assert run_kvd("recover", node.url, "--yes").returncode == 0
    until(lambda: is_serving(node), "it has joined", 40)


def until_saved(node):
    """Until the node has saved a snapshot that began after now, or has found its newest one up to date."""
    def count():
        return sum(event["message"].startswith(("saved a", "the data is unchanged")) for event in node.events)

    before = count()
    until(lambda: count() >= before + 2, "two more snapshots", 30)
