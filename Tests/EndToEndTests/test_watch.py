"""Watching maps on real nodes: the keys that there are, a mark, every change; and going on at another node."""

import functools
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from node import BINARY, Node, free_port, until
from streams import Follower, contents, nodes


def partitions(node):
    """Which partition a key of the map `users` is in, as a node says."""
    return functools.cache(lambda key: node.call("GET", f"/v1/ring?map=users&key={key}").json()["partition"])


def put(node, key, value):
    assert node.call("PUT", f"/v1/maps/users/{key}", str(value)).status in (200, 201)


def test_existing_keys_then_a_mark_then_changes(io):
    with nodes(io, 2) as (all, _):
        for number in range(50):
            put(all[number % 2], f"a{number}", number)
        put(all[0], "b", "other")
        follower = Follower(all[:1], "/v1/watch?map=users&prefix=a")
        until(lambda: follower.count("mark") and follower.count("put") == 50, "all keys were told")
        # The owner may hear a moment later than the client that a majority has the last one.
        before = [event for event, _, _ in follower.events]
        assert sorted(before) == ["mark"] + ["put"] * 50
        put(all[1], "a1", "new")
        put(all[1], "b", "not watched")
        assert all[0].call("DELETE", "/v1/maps/users/a2").status == 204
        until(lambda: len(follower.events) >= 53, "both changes came")
        changes = {event: json.loads(data) for event, _, data in follower.events[51:53]}
        assert changes["put"]["key"] == "a1" and changes["put"]["value"] == "new"
        assert changes["delete"]["key"] == "a2" and "value" not in changes["delete"]
        until(lambda: follower.count("mark") == 2, "a mark follows when it is quiet")
        follower.is_over = True


def test_a_map_of_many_pages_is_told_whole(io):
    with nodes(io, 2) as (all, _):
        keys = [f"k{number}" for number in range(3000)]
        batch = [{"op": "put", "key": key, "value": key * 40} for key in keys]
        assert all[0].call("POST", "/v1/batch", json.dumps(batch)).status == 200
        follower = Follower(all[1:], "/v1/watch")
        # The owner may hear behind the first mark that a majority has the last ones.
        until(lambda: follower.count("mark") and follower.count("put") >= len(keys), "all keys were told")
        follower.is_over = True
        told = [json.loads(data)["key"] for event, _, data in follower.events if event == "put"]
        assert sorted(told) == sorted(keys)


def test_only_changes_and_only_keys(io):
    with nodes(io, 1) as (all, _):
        put(all[0], "old", 1)
        follower = Follower(all, "/v1/watch?map=users&from=now&values=false")
        until(lambda: follower.count("mark"), "the stream began")
        put(all[0], "new", 2)
        until(lambda: len(follower.events) >= 2, "the change came")
        follower.is_over = True
        change = json.loads(follower.events[1][2])
        assert (follower.events[0][0], change["key"], "value" in change) == ("mark", "new", False)


def test_the_command_prints_an_object_per_line_and_goes_on_after_a_restart(io):
    def line():
        change = json.loads(command.stdout.readline())
        return change["event"], change.get("key"), change.get("value")

    port = free_port()
    first = Node("--http", f"127.0.0.1:{port}", io=io)
    put(first, "a&b", "x")
    put(first, "c", "y")
    command = subprocess.Popen([BINARY, "watch", "users", "--prefix", "a&", "--node", f"127.0.0.1:{port}"],
                               stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    try:
        assert [line(), line()] == [("put", "a&b", "x"), ("mark", None, None)]
        put(first, "a&c", '{"n": 1}')
        assert line()[:2] == ("put", "a&c")
        first.stop()
        second = Node("--http", f"127.0.0.1:{port}", io=io)
        put(second, "a&d", "z")
        seen = [line()]
        while seen[-1] != ("put", "a&d", "z"):
            seen.append(line())
        # The first one's data are gone, and the command says so.
        assert ("reset", None, None) in seen
        second.stop()
    finally:
        command.kill()
        command.communicate()


@pytest.mark.parametrize("count", [1, 2])
def test_a_request_waits_until_its_key_changes(io, count):
    # An owner that stands still for longer than a wait and this grace is rightly said not to answer (504).
    with nodes(io, count, limits={"linkGrace": 5000}) as (all, _), ThreadPoolExecutor(8) as pool:
        def wait(node, key, revision=None, time="20s"):
            with node.connect(timeout=30) as connection:
                headers = {"If-None-Match": revision} if revision else {}
                return connection.call("GET", f"/{key}?wait={time}", headers=headers)

        for number in range(4):
            key = f"lamp{number}"
            absent = [pool.submit(wait, node, key) for node in all]
            until(lambda: sum(postponed(node) for node in all) >= count, "they wait")
            revision = all[0].call("PUT", f"/{key}", b"on").header("etag")
            assert [answer.result().body for answer in absent] == [b"on"] * count
            assert wait(all[-1], key).body == b"on"
            assert wait(all[-1], key, revision, "50ms").status == 304
            known = [pool.submit(wait, node, key, revision) for node in all]
            until(lambda: sum(postponed(node) for node in all) >= count, "they wait again")
            # Of other keys they hear nothing.
            for other in range(50):
                all[0].call("PUT", f"/other{other}", b"1")
            assert not any(answer.done() for answer in known)
            assert all[0].call("DELETE", f"/{key}").status == 204
            assert [answer.result().status for answer in known] == [404] * count
        assert all[0].call("PUT", "/lamp?wait=1s", b"1").status == 400


def postponed(node):
    return sum(float(line.split()[-1]) for line in node.call("GET", "/metrics").body.decode().splitlines()
               if line.startswith("kvd_answers_waiting"))


@pytest.mark.parametrize("victim", range(3))
def test_a_watcher_ends_with_what_the_map_has(io, victim):
    """One of three nodes is killed while keys are written and removed; its watcher goes on at the next one."""
    with nodes(io, 3) as (all, _):
        dying = all[victim]
        staying = [node for node in all if node is not dying]
        expected = {}
        for number in range(100):
            put(all[0], f"k{number}", "old")
            expected[f"k{number}"] = "old"
        followers = [Follower([node, *staying], "/v1/watch?map=users") for node in all]
        until(lambda: all_have(followers, 1), "all keys were told", 20)
        with staying[0].connect(timeout=30) as writer:
            for number in range(600):
                if number == 200:
                    dying.process.kill()
                key = f"k{number * 7 % 150}"
                removes = number % 5 == 4
                request = ("DELETE", f"/v1/maps/users/{key}") if removes else (
                    "PUT", f"/v1/maps/users/{key}", f"v{number}".encode())
                # While the others take over, some are refused.
                until(lambda request=request: writer.call(*request).status in (200, 201, 204, 404), "it is written", 20)
                if removes:
                    expected.pop(key, None)
                else:
                    expected[key] = f"v{number}"
        partition = partitions(staying[0])
        for follower in followers:
            until(lambda: contents(list(follower.events), partition) == expected, "it has what the map has", 30)
            follower.is_over = True


def all_have(followers, marks):
    return all(follower.count("mark") >= marks for follower in followers)


@pytest.mark.extended
def test_removals_take_no_memory_for_long(io):
    """A lone node keeps them for watchers, and forgets them in time."""
    node = Node("--cores", "1", io=io, memory="64MiB")
    assert node.call("GET", "/absent?wait=10ms").status == 404
    follower = Follower([node], "/v1/watch?from=now&values=false")
    until(lambda: follower.count("mark"), "it watches")
    written = 0
    while written < 800_000:
        keys = [f"key-{number:040}" for number in range(written, written + 5000)]
        operations = [{"op": op, "key": key, **({"value": ""} if op == "put" else {})}
                      for key in keys for op in ("put", "delete")]
        for start in range(0, len(operations), 5000):
            answer = node.call("POST", "/v1/batch", json.dumps(operations[start:start + 5000]).encode())
            assert answer.status == 200 and b'"status":507' not in answer.body, answer.body[:200]
        written += len(keys)
    follower.is_over = True
    node.stop()
