"""Watchers of different prefixes share a reader and a memory budget, but do not affect each other."""

import json
from contextlib import ExitStack
from pathlib import Path

from streams import Events


def watch(stack, node, prefix):
    events = stack.enter_context(Events(node, f"/v1/watch?from=now&prefix={prefix}"))
    events.until("mark")
    return events


def put_all(node, keys, value):
    batch = [{"op": "put", "key": key, "value": value} for key in keys]
    assert node.call("POST", "/v1/batch", json.dumps(batch)).status == 200


def test_prefixes_share_their_long_polls(start):
    node = start("--cores", "1")
    with ExitStack() as stack:
        watchers = {f"user-{number}/": watch(stack, node, f"user-{number}/") for number in range(100)}
        put_all(node, watchers, "v")
        for prefix, events in watchers.items():
            assert json.loads(events.messages(1)[0])["key"] == prefix
        lines = node.call("GET", "/metrics").body.decode().splitlines()
        assert 1 <= sum(float(line.split()[-1]) for line in lines if line.startswith("kvd_answers_waiting")) <= 2


def test_histories_of_many_prefixes_stay_within_the_memory_bound(start):
    node = start("--cores", "1", memory="32MiB")
    assert node.call("PUT", "/v1/maps/default", '{"history":"1MiB"}').status == 200
    with ExitStack() as stack:
        watchers = {f"user-{number}/": watch(stack, node, f"user-{number}/") for number in range(120)}
        for _ in range(50):
            for prefix, events in watchers.items():
                put_all(node, [prefix], "v" * 20_000)
                events.messages(1)
        peak = int(Path(f"/proc/{node.process.pid}/status").read_text().split("VmHWM:")[1].split()[0])
        assert peak / 1024 < 1.15 * 32 + 64
