"""A reader of a stream gets everything, or is told that it did not."""

import json
import re
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import takewhile

import pytest

from http1 import request
from node import BINARY, Node, free_port, own_cluster, run_kvd, until
from streams import Events, nodes


@pytest.fixture
def log(key):
    return "/v1/logs" + key


def append(node, log, word, count):
    lines = "".join(f"{word} {number + 1}\n" for number in range(count))
    assert node.call("POST", f"{log}?split=lines", lines.encode()).status == 201


def waiting(node):
    return int(re.search(rb"^kvd_answers_waiting\S* (\d+)", node.call("GET", "/metrics").body, re.M)[1])


class TestLogs:
    @pytest.mark.parametrize("count", [0, 2, 7])
    def test_a_follower_is_told_of_a_removal(self, node, log, count):
        append(node, log, "old", 5)
        with Events(node, log) as events:
            assert len(events.until("mark")) == 6
            assert node.call("DELETE", log).status == 204
            if count:
                append(node, log, "new", count)
            assert events.next().event == "reset"
            assert events.messages(count) == [f"new {number + 1}" for number in range(count)]

    @pytest.mark.parametrize("query", ["", "?ids=cursor"])
    def test_a_follower_is_told_of_a_restart(self, start, query):
        old, new = start(), start()
        append(old, "/v1/logs/orders", "old", 5)
        append(new, "/v1/logs/orders", "new", 7)
        with Events(old, "/v1/logs/orders" + query) as events:
            last = [events.next() for _ in range(5 if query else 6)][-1].id
        with Events(old, "/v1/logs/orders", last) as events:
            assert events.next() == ("mark", last, None)
        with Events(new, "/v1/logs/orders", last) as events:
            assert events.next().event == "reset"
            assert events.messages(7) == [f"new {number + 1}" for number in range(7)]

    def test_positions_still_serve_as_ids(self, node, log):
        append(node, log, "m", 3)
        with Events(node, log, "2") as events:
            assert events.next() == ("message", "3", "m 3")
        with Events(node, log, "4") as events:
            assert [event.event for event in events.until("mark")] == ["reset", *["message"] * 3, "mark"]
        node.call("GET", log, None, {"Accept": "text/event-stream", "Last-Event-ID": "x"}).problem(400)

    def test_from_now_has_an_id_before_the_first_message(self, node, log):
        append(node, log, "before", 1)
        with Events(node, log + "?from=now") as events:
            mark = events.next()
        append(node, log, "meanwhile", 1)
        with Events(node, log + "?from=now", mark.id) as events:
            assert events.messages(1) == ["meanwhile 1"]

    def test_dropped_messages_are_a_gap(self, node, log):
        assert node.call("PUT", log, b'{"keep":{"messages":3}}').status == 200
        append(node, log, "m", 10)
        with Events(node, log, "2") as events:
            assert events.next() == ("gap", None, '{"from":3,"to":7}')
            assert events.next() == ("message", "8", "m 8")
        with Events(node, log) as events:
            assert events.next() == ("message", "8", "m 8")
        shown = run_kvd("log", "tail", log.split("/")[-1], "--from", "2", "--once", "--node", node.url)
        assert shown.stdout == "m 8\nm 9\nm 10\n" and "dropped messages 2 to 7" in shown.stderr

    def test_a_stream_ends_at_its_limit(self, node, log):
        append(node, log, "m", 5)
        with node.connect() as connection:
            body = connection.call("GET", log + "?limit=3", None, {"Accept": "text/event-stream"}).body
        assert re.findall(rb"data: (.*)", body) == [b"m 1", b"m 2", b"m 3"]

    def test_a_long_poll_is_told_of_a_removal(self, start):
        node, log = start(), "/v1/logs/orders"
        append(node, log, "old", 5)
        cursor = node.call("GET", log + "?ids=cursor").json()["cursor"]
        with node.connect() as by_cursor, node.connect() as by_position:
            by_cursor.send(request("GET", f"{log}?from={cursor}&wait=1h"))
            by_position.send(request("GET", f"{log}?from=6&wait=1h"))
            until(lambda: waiting(node) == 2, "both wait")
            assert node.call("DELETE", log).status == 204
            assert by_cursor.response().json()["reset"] is True
            assert by_position.response().json()["next"] == 1
        append(node, log, "new", 7)
        page = node.call("GET", f"{log}?from={cursor}&wait=1h").json()
        assert page["reset"] is True and len(page["messages"]) == 7
        assert node.call("GET", f"{log}?from={cursor}&read=local").json() == page
        assert "reset" not in node.call("GET", f"{log}?from={page['cursor']}").json()

    @pytest.mark.parametrize("reader", ["command", "library"])
    def test_readers_continue_after_a_restart(self, io, programs, reader):
        http, peer = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        name = own_cluster()
        with ExitStack() as stack:
            def start(word, count):
                node = Node("--http", http, "--peer", peer, "--cluster", name, io=io)
                stack.callback(node.stop)
                append(node, "/v1/logs/orders", word, count)
                return node

            node = start("old", 2)
            command = ([BINARY, "log", "tail", "orders", "--node", http] if reader == "command"
                       else [programs / "client-checks", peer, "tail", "orders"])
            notices = subprocess.STDOUT if reader == "command" else subprocess.DEVNULL
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=notices, text=True))
            stack.callback(process.kill)
            assert [process.stdout.readline() for _ in range(2)] == ["old 1\n", "old 2\n"]
            # It sees no moment at which the new log is shorter than the old one.
            process.send_signal(signal.SIGSTOP)
            node.stop()
            start("new", 3)
            process.send_signal(signal.SIGCONT)
            *_, notice, first, second = takewhile(lambda line: line != "new 3\n", process.stdout)
            assert "has restarted" in notice and (first, second) == ("new 1\n", "new 2\n")


class TestWatchers:
    def test_an_interrupted_listing_begins_again_with_a_reset(self, node, map_path):
        for name in "ab":
            assert node.call("PUT", f"{map_path}/{name}", b"1").status == 201
        target = "/v1/watch?map=" + map_path.split("/")[-1]
        with Events(node, target) as events:
            first = events.next()
        assert first.event == "put"
        with Events(node, target, first.id) as events:
            again = events.until("mark")
        assert [event.event for event in again] == ["reset", "put", "put", "mark"]
        assert len(json.loads(again[0].data)["partitions"]) == 1024

    @pytest.mark.parametrize("modes", [("replicated", "atomic"), ("atomic", "replicated")])
    def test_a_change_of_mode_ends_the_stream_and_resets(self, node, map_path, programs, modes):
        def switch(mode):
            assert node.call("PUT", map_path, json.dumps({"mode": mode})).status == 200
            assert node.call("PUT", f"{map_path}/{mode}", b"1").status == 201

        switch(modes[0])
        name = map_path.split("/")[-1]
        command = [programs / "client-checks", "{}:{}".format(*node.peer_address), "watch", name]
        with Events(node, f"/v1/watch?map={name}") as events, ExitStack() as stack:
            library = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
            stack.callback(library.kill)
            assert library.stdout.readline() == f"{modes[0]}\n"
            mark = events.until("mark")[-1]
            switch(modes[1])
            assert all(event.event == "mark" for event in events)
            assert library.stdout.readline() == "410\n"
        with Events(node, f"/v1/watch?map={name}", mark.id) as events:
            reset, put, _ = events.until("mark")
        assert reset.event == "reset" and json.loads(put.data)["key"] == modes[1]


def test_no_reader_sees_a_removal_that_no_majority_has(io):
    with nodes(io, 3, limits={"clusterWait": 1500}) as (members, _), ExitStack() as stack:
        until(lambda: members[0].call("POST", "/v1/logs/l?w=3", b"hi", {"Idempotency-Key": "1"}).status == 201,
              "all nodes have the message")
        followers = [stack.enter_context(Events(node, "/v1/logs/l")) for node in members]
        for follower in followers:
            follower.until("mark")
        # Only the owner reads its own copy without calling it stale.
        owner = until(lambda: next((node for node in members
                                    if not node.call("GET", "/v1/logs/l?read=local").header("kvd-stale")), None),
                      "the log has an owner")
        for node in members:
            if node is not owner:
                node.process.kill()
        owner.call("DELETE", "/v1/logs/l").problem(503, 504)
        assert all(event.event == "mark" for event in followers[members.index(owner)])


def test_a_node_without_a_majority_ends_its_streams_but_reads_its_logs(io):
    with nodes(io, 3, limits={"clusterWait": 1500}) as ((node, *others), _):
        until(lambda: sum(each["replicas"] for each in node.call("GET", "/v1/cluster").json()["members"]) == 3 * 1024,
              "all copies are there", 30)
        logs = [f"/v1/logs/log{number}" for number in range(6)]  # of several owners
        for log in logs:
            until(lambda log=log: node.call("POST", log + "?w=all", b"hi", {"Idempotency-Key": "1"}).status == 201,
                  "the message is stored")
            until(lambda log=log: node.call("GET", log + "?read=local").json().get("last") == 1, "the copy shows it")
        with Events(node, "/v1/watch") as watcher, Events(node, logs[0]) as follower, ThreadPoolExecutor() as pool:
            for stream in (watcher, follower):
                stream.until("mark")
            for other in others:
                other.process.kill()
            assert all(event.event == "mark" for events in pool.map(list, (watcher, follower)) for event in events)
        until(lambda: node.call("GET", "/v1/watch").status == 503, "new watchers are refused")
        for log in logs:
            for query in ("", "?read=local"):
                answer = node.call("GET", log + query)
                assert [message["value"] for message in answer.json()["messages"]] == ["hi"]
                assert answer.header("kvd-stale") == "cut-off"
            assert node.call("GET", log + "/1").body == b"hi"
            node.call("GET", log + "?read=committed").problem(503)
            node.call("GET", log + "?from=2&wait=1m").problem(503)


@pytest.mark.parametrize("target", ["/v1/watch", "/v1/logs/orders"])
def test_a_node_that_is_not_ready_sends_an_empty_stream(start, target):
    node = start("--cluster", own_cluster(), "--expect", "2", is_ready=False, limits={"clusterWait": 100})
    answer = node.call("GET", target, None, {"Accept": "text/event-stream"})
    assert (answer.status, answer.header("content-type")) == (200, "text/event-stream")
    assert answer.body.startswith(b": This node is still looking for its cluster")
    node.call("GET", target).problem(503)
