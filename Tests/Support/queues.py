"""Consumer groups over HTTP, and requests that wait."""

import itertools
import json
from collections.abc import Iterable

from http1 import Connection, Response, request
from maps import call
from node import Node

_numbers = itertools.count(1)


class Queue:
    """One group of a log, as a client of one node sees it. By default no other test uses the log."""

    def __init__(self, node: Node, log: str = "", group: str = "g") -> None:
        self.node, self.log, self.group = node, log or f"jobs-{next(_numbers)}", group
        self.path = f"/v1/logs/{self.log}"
        self.target = f"{self.path}?group={group}"

    def at(self, node: Node) -> "Queue":
        return Queue(node, self.log, self.group)

    def configure(self, **settings: object) -> "Queue":
        call(self.node, "PUT", self.target, json.dumps(settings))
        return self

    def add(self, values: Iterable[object], **query: object) -> None:
        lines = [f"{value}\n" for value in values]
        for first in range(0, len(lines), 500):
            call(self.node, "POST", f"{self.path}?split=lines{parameters(query)}", "".join(lines[first:first + 500]))

    def post(self, op: str, **query: object) -> dict:
        return call(self.node, "POST", f"{self.target}&op={op}{parameters(query)}")

    def take(self, limit: int = 1, **query: object) -> list[dict]:
        return self.post("take", limit=limit, **query)["messages"]

    def send(self, action: str, messages: list[dict], **query: object) -> Response:
        tickets = ",".join(message["ticket"] for message in messages)
        return self.node.call("POST", f"{self.path}?{action}={tickets}{parameters(query)}")

    def update(self, action: str, messages: list[dict], **query: object) -> None:
        """Like `send`, for tickets that must all be valid."""
        response = self.send(action, messages, **query)
        assert (response.status, response.json()) == (200, {"stale": []}), response.body

    def drain(self, action: str = "done", **query: object) -> list[dict]:
        """Takes messages until there are none, and returns them."""
        taken = []
        while messages := self.take(200):
            self.update(action, messages, **query)
            taken += messages
        return taken

    def status(self) -> dict:
        return call(self.node, "GET", self.target)

    def figures(self) -> tuple[int, int, int]:
        status = self.status()
        return status["backlog"], status["taken"], status["dead"]

    def dead_letters(self) -> list[dict]:
        letters, cursor = [], 0
        while cursor is not None:
            page = call(self.node, "GET", f"{self.target}&state=dead&from={cursor}")
            letters, cursor = letters + page["messages"], page["next"]
        return letters


def parameters(query: dict[str, object]) -> str:
    return "".join(f"&{name}={value}" for name, value in query.items())


def positions(messages: list[dict]) -> list[int]:
    return [message["position"] for message in messages]


def waiting(node: Node, method: str, target: str, body: bytes = b"", headers: dict | None = None) -> Connection:
    """Sends a request that must not get a response yet."""
    connection = node.connect(timeout=40)
    connection.send(request(method, target, body, headers))
    # Several short waits, so that a stall of the machine cannot use up all the time in which the request travels.
    assert not any(connection.readable(0.015) for _ in range(4)), connection.response()
    return connection


def owner(nodes: list[Node], path: str) -> Node:
    """The owner of a key in a named map, among nodes that are named n1, n2 and so on."""
    space, key = path.split("/")[3:]
    return nodes[int(call(nodes[0], "GET", f"/v1/ring?map={space}&key={key}")["owner"][1:]) - 1]
