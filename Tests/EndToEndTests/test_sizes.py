"""Each operation with values of each size, at the key's owner, at nodes with a copy and at one without.

Values take other ways from 4 KiB, 32 KiB, 256 KiB and 16 MiB on: between cores, between nodes, and to clients.
"""

import itertools
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import frames
import snapshots
from node import until
from streams import Follower, nodes

pytestmark = pytest.mark.extended
# The last one leaves room for an edit.
SIZES = (100, 4000, 5000, 20_000, 70_000, 300_000, (1 << 20) - 100)
# What a record has before its value, short and long: a key and a content type.
HEADS = (("k", "application/json"), ("k" * 16_000, "text/x-own; a=" + "b" * 200))
OLD = {"Prefer": "return=representation"}
_numbers = itertools.count()


@pytest.fixture(scope="module")
def started(io):
    with nodes(io, 4, memory="1GiB") as (all, _):
        for name in "atomic", "cache":
            assert all[0].call("PUT", f"/v1/maps/{name}", json.dumps({"mode": name})).status == 200
            until(lambda name=name: {mode(node, name) for node in all} == {name}, "all nodes have the mode")
        until(lambda: all_have_copies(all), "all partitions have their copies", 30)
        yield all


def mode(node, name):
    return node.call("GET", f"/v1/maps/{name}").json()["settings"]["mode"]


def all_have_copies(all):
    return sum(member["replicas"] for member in all[0].call("GET", "/v1/cluster").json()["members"]) == 3 * 1024


@pytest.fixture
def all(started):
    yield started
    assert [node.process.poll() for node in started] == [None] * 4


def stored(all, maps=("plain", "atomic", "cache")):
    """For each size, kind of map and node: a new key that all copies have, and a node to ask."""
    for size, name, (key, type) in itertools.product(SIZES, maps, HEADS):
        path = f"/v1/maps/{name}/{key}{next(_numbers)}"
        everywhere = "?w=1" if name == "cache" else "?w=all"
        for node in all:
            value = json.dumps({"n": next(_numbers), "text": "x" * (size - 30)}).encode()
            answer = node.call("PUT", path + everywhere, value, {"Content-Type": type})
            assert answer.status in (200, 201), (size, answer)
            yield node, path, everywhere, (value, type, answer.header("etag"))


def shown(answer):
    assert answer.status == 200, answer
    return answer.body, answer.header("content-type"), answer.header("etag")


def test_reading(all):
    for node, path, _, written in stored(all):
        for level in ("local", "committed", "linearizable"):
            assert shown(node.call("GET", f"{path}?read={level}")) == written
        assert node.call("GET", f"{path}?at=/text").body == json.dumps(json.loads(written[0])["text"]).encode()
        _, _, _, name, key = path.split("/")
        result, = node.call("POST", "/v1/batch", json.dumps([{"op": "get", "map": name, "key": key}])).json()
        assert result["value"].encode() == written[0]


def test_touching(all):
    for node, path, everywhere, written in stored(all):
        assert shown(node.call("GET", f"{path}?touch=1h")) == written
        touched = node.call("POST", f"{path}{everywhere}&op=touch&ttl=2h", b"")
        assert (touched.status, touched.header("etag")) == (200, written[2])
        for other in all:
            answer = other.call("GET", path)
            assert shown(answer) == written and int(answer.header("kvd-ttl")[:-2]) > 3_600_000


def test_old_values(all):
    for node, path, _, written in stored(all):
        replaced = node.call("PUT", path, written[0][::-1], OLD)
        assert shown(replaced)[:2] == written[:2]
        assert shown(node.call("GET", path))[::2] == (written[0][::-1], replaced.header("etag"))
        assert node.call("DELETE", path, None, OLD).body == written[0][::-1]
        assert node.call("GET", path).status == 404


def test_old_values_in_frames(all):
    for node, path, _, written in stored(all):
        _, _, _, name, key = path.encode().split(b"/")
        with node.frames() as wire:
            wire.takes_old = True
            for kind, ttl in (frames.TOUCH, 60_000), (frames.DELETE, 0):
                result = wire.one(kind, key, map_name=name, ttl=ttl, returns_old=True)
                assert result.status == 200 and result.record.value == written[0], (path, kind, result.sentence)


def test_edits(all):
    for node, path, everywhere, (value, type, _) in stored(all):
        assert node.call("POST", f"{path}?op=touch&ttl=1h", b"").status == 200
        number = int(node.call("POST", f"{path}?op=incr&at=/n", b"").body)
        assert number == json.loads(value)["n"] + 1
        assert node.call("POST", f"{path}{everywhere}&op=append", b" ").status == 200
        for other in all:
            body, found, _ = shown(other.call("GET", path))
            assert (json.loads(body), body[-1:], found) == ({**json.loads(value), "n": number}, b" ", type)


def test_handlers(all):
    def work(worker, name, changed):
        job = worker.call("GET", f"{name}?handle=echo&wait=10s").json()
        answer = json.dumps({"value": changed, "reply": changed})
        assert worker.call("POST", f"{name}?done={job['ticket']}", answer).status == 204
        return job

    def send(node, path, value):
        answer = node.call("POST", f"{path}?send=echo", value)
        return answer.status != 503 and answer

    with ThreadPoolExecutor(1) as pool:
        for node, path, _, (value, _, _) in stored(all, maps=("plain", "atomic")):
            changed = "y" * (len(value) * 2 // 5)
            job = pool.submit(work, all[all.index(node) - 1], path.rpartition("/")[0], changed)
            reply = until(partial(send, node, path, value), "the owner knows the worker")
            assert reply.body == node.call("GET", path).body == changed.encode()
            assert job.result()["body"].encode() == value
            assert job.result()["value"] in (value.decode(), json.loads(value))


def test_messages(all):
    for size, node in itertools.product((*SIZES, 1 << 20), all):
        message = b"m" * size
        position = node.call("POST", "/v1/logs/sized?w=all", message).json()["position"]
        for other in all:
            assert other.call("GET", f"/v1/logs/sized/{position}").body == message


def test_watchers_and_snapshots(all, programs):
    values = {f"k{size}": "w" * size for size in (*SIZES, 20 << 20)}
    # Their questions wait at all owners, and leave room for long values all the same.
    idle = [Follower([node], "/v1/watch?map=idle") for node in all[:2]]
    until(lambda: 0 not in [follower.count("mark") for follower in idle], "they wait")
    for (key, value), node in itertools.product(values.items(), all[:2]):
        assert node.call("PUT", f"/v1/maps/watched/{key}?w=all&timeout=30s", value).status in (200, 201)
        if len(value) in SIZES:
            assert node.call("POST", f"/v1/maps/watched/{key}?w=all&op=touch&ttl=1h", b"").status == 200
    for follower in idle:
        follower.is_over = True
    for node in all:
        follower = Follower([node], "/v1/watch?map=watched")
        until(lambda follower=follower: follower.count("mark"), "all values were told", 30)
        follower.is_over = True
        changes = [json.loads(data) for event, _, data in follower.events if event == "put"]
        assert {change["key"]: change["value"] for change in changes} == values
    copy = subprocess.run([programs / "client-checks", "{}:{}".format(*all[3].peer_address), "copy", "watched"],
                          capture_output=True, text=True, timeout=60)
    assert copy.stdout == f"{[*map(len, values.values())]}\n", copy
    saved = snapshots.read(all[2].call("GET", "/v1/snapshot").body).values
    assert {key: value.value.decode() for (name, key), value in saved.items() if name == "watched"} == values


def test_a_new_node_gets_them_all(io):
    """It is the only one left in the end."""
    with nodes(io, 1, memory="256MiB") as (all, start):
        values = {path: written for _, path, _, written in stored(all, maps=("plain",))}
        for path in values:
            assert all[0].call("POST", f"{path}?op=touch&ttl=1h", b"").status == 200
        new = start()
        all[0].stop()
        assert {path: shown(new.call("GET", path)) for path in values} == values
