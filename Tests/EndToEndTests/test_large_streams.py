"""Many slow readers of one large value cost a node about one copy of it, and each of them gets it whole."""

import base64
import json
import random
import re
from contextlib import ExitStack
from pathlib import Path

import pytest

from http1 import request
from node import until
from streams import nodes

pytestmark = pytest.mark.extended
MIB = 1 << 20
VALUES = {
    "binary": lambda: random.Random(1).randbytes(6 * MIB),
    "text": lambda: ('é€ "quoted"\n' + "x" * 85).encode() * 60_000,
    "json": lambda: json.dumps([{"name": "x" * 80}] * 60_000, indent=1).encode(),
}


def peak_bytes(node):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10


def open_streams(stack, node, target, count):
    """Connections that have asked for a stream and don't read it yet."""
    connections = [stack.enter_context(node.connect(receive_buffer=1 << 16, timeout=60)) for _ in range(count)]
    for connection in connections:
        connection.send(request("GET", target, headers={"Accept": "text/event-stream"}))
    return [connection.stream() for connection in connections]


def skip_to(stream, line):
    while (found := stream.readline()) != line:
        assert found, "the stream ended"


def put_value(stream):
    """The value of the event whose first line was read."""
    event = json.loads(stream.readline().removeprefix(b"data: "))
    return base64.b64decode(event["value"]) if event.get("base64") else event["value"]


@pytest.mark.parametrize(("kind", "is_live"), [("binary", False), ("binary", True), ("text", False), ("json", True)])
def test_watchers_share_a_value(io, kind, is_live):
    value = VALUES[kind]()
    expected = {"binary": bytes, "text": bytes.decode, "json": json.loads}[kind](value)
    headers = {"Content-Type": "application/json"} if kind == "json" else {}
    with nodes(io, 2, memory="256MiB", limits={"sendTimeout": 600_000}) as (members, _), ExitStack() as stack:
        if not is_live:
            assert members[0].call("PUT", "/" + "k" * 20, value, headers).status == 201
        before = [peak_bytes(node) for node in members]
        # Watchers of different prefixes share no events.
        streams = [stream for node in members for length in range(20)
                   for stream in open_streams(stack, node, "/v1/watch?prefix=" + "k" * length, 1)]
        if is_live:
            for stream in streams:
                skip_to(stream, b"event: mark\n")
            assert members[0].call("PUT", "/" + "k" * 20, value, headers).status == 201
        for stream in streams:
            skip_to(stream, b"event: put\n")
        for node, start in zip(members, before, strict=True):
            assert peak_bytes(node) - start < 10 * len(value)
        for stream in streams[::13]:
            assert put_value(stream) == expected


def test_followers_share_a_message(start):
    node = start("--cores", "2", limits={"editedValue": 8 * MIB, "sendTimeout": 600_000})
    message = VALUES["binary"]()
    before = peak_bytes(node)
    with ExitStack() as stack:
        streams = open_streams(stack, node, "/v1/logs/events", 40)
        until(lambda: re.search(rb"kvd_answers_waiting\S* 40\n", node.call("GET", "/metrics").body), "all wait")
        assert node.call("POST", "/v1/logs/events", message).status == 201
        for stream in streams:
            skip_to(stream, b"event: base64\n")
        assert peak_bytes(node) - before < 20 * len(message)
        for stream in streams[::13]:
            assert base64.b64decode(stream.readline().removeprefix(b"data: ")) == message
