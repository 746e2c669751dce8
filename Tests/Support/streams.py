"""Nodes of one cluster on this machine's loopback interface, and clients that follow their streams."""

import itertools
import json
import threading
from collections import namedtuple
from contextlib import contextmanager

from http1 import request
from node import Node, own_cluster, until


@contextmanager
def nodes(io, count, *arguments, memory="64MiB", limits=None):
    """So many nodes of one cluster, and a way to start another."""
    name = own_cluster()
    started = []

    def start(is_ready=True):
        node = Node("--cluster", name, "--cores", "2", "--name", f"n{len(started) + 1}", "--expect", str(count),
                    *arguments, io=io, memory=memory, limits=limits, is_ready=False)
        started.append(node)
        if is_ready:
            until(node.is_ready, "it is a member", 20)
        return node

    try:
        for _ in range(count):
            start(is_ready=False)
        for node in started:
            until(node.is_ready, "the nodes are one cluster", 20)
        yield started, start
    finally:
        for node in started:
            node.process.kill()
            node.process.wait()
            node.folder.cleanup()


Event = namedtuple("Event", "event id data")


class Events:
    """The server-sent events of one connection, also those without data."""

    def __init__(self, node, target, last_id=None):
        self.connection = node.connect(timeout=40)
        fields = {"Accept": "text/event-stream"} | ({"Last-Event-ID": last_id} if last_id else {})
        self.connection.send(request("GET", target, headers=fields))
        self.lines = self.connection.stream()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.connection.close()

    def __iter__(self):
        """Until the stream ends."""
        fields = {}
        for line in self.lines:
            if line == b"\n":
                yield Event(fields.get("event", "message"), fields.get("id"), fields.get("data"))
                fields = {}
            name, _, fields[name] = line.decode().rstrip("\n").partition(": ")

    def next(self):
        return next(iter(self))

    def until(self, name):
        """The events up to and including the next one of this type."""
        events = [self.next()]
        while events[-1].event != name:
            events.append(self.next())
        return events

    def messages(self, count):
        """The data of the next events, of which only marks are skipped."""
        return list(itertools.islice((event.data for event in self if event.event != "mark"), count))


class Follower(threading.Thread):
    """Follows a path as a browser's EventSource does: when the stream ends it goes on behind the last id, at another
    node."""

    def __init__(self, nodes, path):
        super().__init__(daemon=True)
        self.nodes = nodes
        self.path = path
        self.last = None
        # (event, id, data) in the order in which they came.
        self.events = []
        self.streams = 0
        self.is_over = False
        self.start()

    def run(self):
        while not self.is_over:
            node = self.nodes[self.streams % len(self.nodes)]
            self.streams += 1
            try:
                with node.connect(timeout=20) as connection:
                    last = f"Last-Event-ID: {self.last}\r\n" if self.last else ""
                    head = f"GET {self.path} HTTP/1.1\r\nHost: kvd\r\nAccept: text/event-stream\r\n{last}\r\n"
                    connection.send(head.encode())
                    self.follow(connection.stream())
            except OSError:
                continue

    def follow(self, lines):
        event, own = "message", None
        for line in lines:
            if self.is_over or not line.endswith(b"\n"):
                return
            name, _, value = line.strip().decode().partition(": ")
            if name == "event":
                event = value
            elif name == "id":
                own = self.last = value
            elif name == "data":
                self.events.append((event, own, value))
            elif line == b"\n":
                event, own = "message", None

    def count(self, name):
        return sum(event == name for event, _, _ in self.events)


def contents(events, partition):
    """What a client that follows `/v1/watch` has: its events, put together to the map's keys and values. `partition`
    says where a key is: what the server calls void is forgotten."""
    values = {}
    for event, _, data in events:
        change = json.loads(data)
        if event == "reset":
            values = {key: value for key, value in values.items() if partition(key) not in change["partitions"]}
        elif event == "put":
            values[change["key"]] = change.get("value")
        elif event != "mark":
            values.pop(change["key"], None)
    return values
