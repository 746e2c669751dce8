"""Watchers of different prefixes share a reader and a memory budget, but do not affect each other."""

import functools
import json
import random
from contextlib import ExitStack
from pathlib import Path

import pytest

from node import until
from streams import Events, Follower, contents, nodes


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


@pytest.mark.extended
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


@pytest.mark.extended
def test_deletions_of_other_keys_do_not_reset_quiet_prefixes(start):
    node = start("--cores", "1", memory="32MiB")
    # A log that was empty at the watcher's position is never reset.
    put_all(node, [f"old-{number}" for number in range(2000)], "v")
    with ExitStack() as stack:
        watchers = {prefix: watch(stack, node, prefix) for prefix in "abc"}
        # More changes than the feed remembers, and more tombstones than the partitions keep.
        for first in range(0, 200_000, 250):
            keys = [f"other-{number:040}" for number in range(first, first + 250)]
            put_all(node, keys, "v")
            batch = [{"op": "delete", "key": key} for key in keys]
            assert node.call("POST", "/v1/batch", json.dumps(batch)).status == 200
        put_all(node, watchers, "v")
        for events in watchers.values():
            assert "reset" not in [event.event for event in events.until("put")]


def test_overlapping_prefixes_stay_complete_through_splits_and_a_failover(io):
    generator, expected, followers = random.Random(1), {}, []
    with nodes(io, 3) as (cluster, _):
        writer = cluster[0]
        partition = functools.cache(lambda key: writer.call("GET", f"/v1/ring?key={key}").json()["partition"])
        try:
            for step in range(600):
                key = "".join(generator.choices("abc", k=4))
                if step % 20 == 0:
                    prefix = key[:generator.randrange(5)]
                    followers.append((prefix, Follower(generator.sample(cluster, 3), f"/v1/watch?prefix={prefix}")))
                if step == 400:
                    cluster[2].process.kill()
                expected[key] = str(step) * (60_000 if step % 50 == 49 else generator.choice([0, 1, 500]))
                call = ("PUT", f"/{key}", expected[key]) if expected[key] else ("DELETE", f"/{key}")
                until(lambda call=call: writer.call(*call).status in (200, 201, 204, 404), "it is written", 20)
            for prefix, follower in followers:
                wanted = {key: value for key, value in expected.items() if value and key.startswith(prefix)}
                until(lambda events=follower.events, wanted=wanted: events and events[-1][0] == "mark"
                      and contents(list(events), partition) == wanted, f"the watcher of '{prefix}' is up to date", 30)
        finally:
            for _, follower in followers:
                follower.is_over = True
