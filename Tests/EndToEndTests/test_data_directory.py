"""`--data-dir`: what survives a stop or a crash of all nodes, and which file wins."""

import contextlib
import itertools
import json
import re
import resource
import signal
import threading
import time

import pytest

from data_directories import awaited, get, is_serving, join_other_data, kill, put, restored, stop, until_saved
from http1 import Closed
from node import BINARY, lasts, own_cluster, run_kvd, until


def damage(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def write_until_stopped(node, name, acknowledged):
    try:
        with node.connect(timeout=30) as client:
            for number in itertools.count():
                if client.call("PUT", f"/v1/maps/busy/{name}-{number}", b"v").status == 201:
                    acknowledged.append(f"{name}-{number}")
    except (Closed, OSError):
        return


@pytest.mark.extended
@pytest.mark.parametrize("before, after", [
    (1, 1), (3, 3), (3, 1), (1, 3), pytest.param(5, 5, marks=pytest.mark.extended)])
def test_a_stop_of_all_nodes_under_load_loses_nothing(site, before, after):
    nodes = site.start(*range(before))
    assert nodes[0].call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}').status == 200
    put(nodes[0], "/v1/maps/bank/a?ttl=1h", b"x" * (2 << 20))
    assert nodes[-1].call("POST", "/v1/logs/l?split=lines", b"one\ntwo\n").status == 201
    site.until_keepers(*range(before))
    acknowledged = []
    writers = [threading.Thread(target=write_until_stopped, args=(node, number, acknowledged))
               for number, node in enumerate(nodes * 2)]
    for writer in writers:
        writer.start()
    until(lambda: len(acknowledged) > 500, "writes are under way", 30)
    stop(nodes)
    for writer in writers:
        writer.join(30)
    assert not any(event.get("type") == "DISCARDED" for node in nodes for event in node.events)
    node = site.start(*reversed(range(after)), arguments=("--expect", str(after)))[0]
    for first in range(0, len(acknowledged), 1000):
        batch = [{"op": "get", "map": "busy", "key": key} for key in acknowledged[first:first + 1000]]
        results = node.call("POST", "/v1/batch?read=linearizable", json.dumps(batch)).json()
        assert {result["status"] for result in results} == {200}
    assert len(get(node, "/v1/maps/bank/a")) == 2 << 20
    assert node.call("POST", "/v1/logs/l", b"three").json()["position"] == 3
    assert restored(node)["final"] and restored(node)["complete"]


@pytest.mark.extended
@pytest.mark.parametrize("count", [1, 3])
def test_a_retry_through_a_stop_of_all_nodes_is_not_applied_again(site, count):
    def send_all(nodes):
        answers = [nodes[number % len(nodes)].call(method, target, body, {"Idempotency-Key": f"key-{number}"})
                   for number, (method, target, body) in enumerate(writes)]
        return [(answer.status, re.sub(rb'"revision":"[-0-9]+"', b"", answer.body)) for answer in answers]

    nodes = site.start(*range(count))
    assert nodes[0].call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}').status == 200
    until(lambda: all(node.call("GET", "/v1/maps/bank").json()["settings"]["mode"] == "atomic" for node in nodes),
          "all know the mode")
    put(nodes[0], "/old", b"old")
    # The log's positions begin again, while those inside the node go on.
    assert nodes[0].call("POST", "/v1/logs/l", b"removed").status == 201
    assert nodes[0].call("DELETE", "/v1/logs/l").status == 204
    writes = [("POST", "/v1/logs/l", b"one"), ("POST", "/v1/logs/l?split=lines", b"two\nthree"),
              ("DELETE", "/old?return=old", None), ("DELETE", "/missing", None), ("PUT", "/new", b"v"),
              # More than one page of results in one partition.
              *[("POST", "/v1/maps/bank/n?op=incr", b"")] * 700, *[("POST", f"/c{n}?op=incr", b"") for n in range(20)]]
    first = send_all(nodes)
    site.until_keepers(*range(count))
    stop(nodes)
    nodes = site.start(*range(count))
    assert send_all(nodes) == first
    assert nodes[0].call("PUT", "/new", b"other", {"Idempotency-Key": "key-4"}).status == 422
    if count > 1:
        kill(nodes[:1])
        until(lambda: all(each["state"] == "active" and each["owner"] != "n0"
                          for each in nodes[1].call("GET", "/v1/ring").json()["partitions"]), "a failover", 30)
        assert send_all(nodes[1:]) == first
    assert get(nodes[-1], "/v1/maps/bank/n") == b"700"
    assert nodes[-1].call("POST", "/v1/logs/l", b"four").json()["position"] == 4


@pytest.mark.parametrize("was_removed", [False, True])
def test_the_cursors_of_a_log_outlast_stops_but_no_crash(site, was_removed):
    def read(cursor):
        page = node.call("GET", f"/v1/logs/l?from={cursor}").json()
        return page.get("reset", False), [message["value"] for message in page["messages"]]

    def append(message):
        assert node.call("POST", "/v1/logs/l", message).status == 201
        return node.call("GET", "/v1/logs/l?ids=cursor").json()["cursor"]

    node, = site.start(0)
    if was_removed:
        outdated = append(b"removed")
        assert node.call("DELETE", "/v1/logs/l").status == 204
    cursor = append(b"a")
    append(b"b")
    for _ in range(2):
        stop([node])
        node, = site.start(0)
        assert read(cursor) == (False, ["b"])
        assert not was_removed or read(outdated) == (True, ["a", "b"])
    assert node.call("POST", "/v1/logs/l?sync=true", b"c").status == 201
    kill([node])
    node, = site.start(0)
    assert read(cursor) == (True, ["a", "b", "c"])


@pytest.mark.extended
def test_a_snapshot_that_exceeds_the_memory_waits_for_more(site):
    node, = site.start(0, memory="256MiB")
    for number in range(80):
        put(node, f"/k{number}", bytes(1 << 20))
    stop([node])
    node, = site.start(0, memory="64MiB", is_ready=False)
    until(lambda: "at least 81 MiB on n0, whose --memory is 64 MiB" in awaited(node), "it names the sizes")
    assert key_count(node) == 0
    stop([node])
    node, = site.start(0, memory="256MiB")
    assert len(get(node, "/k79")) == 1 << 20 and restored(node)["final"]


def fill_until_full(node, size):
    """Returns the number of keys."""
    count, written = 1 + 50_000 // (size + 40), 0
    while True:
        batch = [{"op": "put", "key": f"k{written + number}", "value": "v" * size} for number in range(count)]
        stored = sum(result["status"] == 201 for result in node.call("POST", "/v1/batch", json.dumps(batch)).json())
        written += stored
        if stored < count:
            return written


def key_count(node):
    return int(re.search(rb"^kvd_keys (\d+)", node.call("GET", "/metrics").body, re.MULTILINE)[1])


@pytest.mark.extended
@pytest.mark.parametrize("size", [10, 100, 1000, 100_000])
def test_a_full_node_comes_back_with_the_same_memory(site, size):
    node, = site.start(0, memory="64MiB")
    written = fill_until_full(node, size)
    stop([node])
    node, = site.start(0, memory="64MiB")
    assert key_count(node) == written


@pytest.mark.extended
@pytest.mark.parametrize("source", ["journal", "snapshot"])
@pytest.mark.parametrize(("count", "size"), [(3, 30_000_000), (8, 15_000_000)])
def test_large_values_come_back_on_other_shards(site, source, count, size):
    node, = site.start(0, arguments=["--cores", "8", "--shards", "2"])
    for number in range(1, count + 1):
        put(node, f"/v1/maps/m/{number}", bytes(size))
    stop([node])
    if source == "snapshot":
        site.drop_journals(0)
    node, = site.start(0, arguments=["--cores", "8", "--shards", "3"])
    assert key_count(node) == count


@pytest.mark.extended
def test_a_full_cluster_comes_back_with_the_same_memory(site):
    nodes = site.start(0, 1, 2, memory="64MiB")
    written = fill_until_full(nodes[0], 30)
    site.until_keepers(0, 1, 2)
    stop(nodes)
    nodes = site.start(0, 1, 2, memory="64MiB")
    until(lambda: all(key_count(node) == written for node in nodes), "all have every key")


@pytest.mark.extended
def test_a_restore_that_runs_out_of_memory_leaves_the_snapshot_as_it_is(site):
    node, = site.start(0, memory="256MiB")
    # Their bytes are fewer than 64 MiB, but leave no room for the store's reserve.
    for number in range(1000):
        put(node, f"/k{number}", bytes(66_000))
    stop([node])
    node, = site.start(0, memory="64MiB", is_ready=False)
    until(lambda: any(event["message"].startswith("the restore is waiting") for event in node.events), "it says so", 30)
    stop([node])
    node, = site.start(0, memory="256MiB")
    assert key_count(node) == 1000 and restored(node)["final"]


@pytest.mark.extended
def test_nodes_that_left_early_wait_for_the_last_one(site):
    nodes = site.start(0, 1, 2)
    put(nodes[0], "/k", b"first")
    site.until_keepers(0, 1, 2)
    stop(nodes[:1])
    stop(nodes[1:2])
    put(nodes[2], "/k", b"last")
    stop(nodes[2:])
    early = site.start(0, 1, is_ready=False)
    # Once n0 has heard n1, which left later, it only refers to that node.
    until(lambda: "n2" in awaited(early[1]), "it names the missing keeper")
    site.start(2)
    until(lambda: is_serving(early[0]), "it is ready", 20)
    assert get(early[0], "/k") == b"last"


@pytest.mark.extended
def test_after_a_crash_the_newest_snapshot_wins_although_its_node_is_late(site):
    nodes = site.start(0, 1, 2, every="1s")
    put(nodes[0], "/k", b"old")
    site.until_keepers(0, 1, 2)
    put(nodes[0], "/k", b"new")
    until_saved(nodes[0])
    kill(nodes)
    site.drop_journals(0, 1, 2)
    late = max(range(3), key=lambda number: int(site.files(number)[-1].stem.split("-")[2]))
    time = int(site.files(late)[-1].stem.split("-")[2])
    early = site.start(*(number for number in range(3) if number != late), is_ready=False)
    # Once they have heard each other, a node with an older snapshot only refers to the other one.
    until(lambda: any(f"may be on n{late}:" in awaited(node) for node in early), "one names the missing keeper")
    node, = site.start(late)
    assert get(node, "/k") == b"new" and restored(node) == {"time": time, "final": False, "complete": True}
    # Any node that has the newest snapshot may restore it.
    until(lambda: any("later writes are lost" in event["message"] for each in (node, *early) for event in each.events),
          "the log says so")
    assert f"\nkvd_restored_loss_timestamp_seconds {time // 1000}\n" in node.call("GET", "/metrics").body.decode()


def test_a_final_snapshot_counts_as_one_only_once(site):
    node, = site.start(0)
    put(node, "/k", b"saved")
    stop([node])
    node, = site.start(0)
    put(node, "/k", b"lost")
    kill([node])
    site.drop_journals(0)
    node, = site.start(0)
    assert get(node, "/k") == b"saved" and not restored(node)["final"]


@pytest.mark.parametrize("harm", [
    damage, lambda path: path.write_bytes(path.read_bytes()[:-9]), lambda path: path.unlink()])
def test_an_older_snapshot_is_used_only_on_request(site, harm):
    node, = site.start(0)
    put(node, "/k", b"older")
    stop([node])
    node, = site.start(0)
    put(node, "/k", b"newest")
    stop([node])
    newest = site.files(0)[-1]
    harm(newest)
    site.drop_journals(0)
    was_there = newest.exists()
    node, = site.start(0, is_ready=False)
    assert "damaged or missing" in awaited(node) and not node.is_ready()
    assert run_kvd("recover", node.url[len("http://"):], "--yes").returncode == 0
    until(node.is_ready, "it goes on", 20)
    assert get(node, "/k") == b"older" and not restored(node)["final"]
    assert len(site.files(0, "*.damaged")) == was_there


@pytest.mark.extended
def test_another_keeper_makes_up_for_a_damaged_snapshot(site):
    nodes = site.start(0, 1, 2)
    put(nodes[0], "/k", b"v")
    site.until_keepers(0, 1, 2)
    stop(nodes)
    first = next(number for number in range(3) if site.files(number, "*-final.kvd"))
    copy = site.files(first, "*-final.kvd")[0]
    (site.folder / "3").mkdir()
    (site.folder / "3" / copy.name).write_bytes(copy.read_bytes())
    damage(copy)
    site.drop_journals(first)
    node, = site.start(first, is_ready=False)
    assert "damaged" in awaited(node)
    site.start(3)
    until(lambda: is_serving(node), "it is ready", 20)
    assert get(node, "/k") == b"v"


def test_a_file_never_overrules_a_living_cluster(site):
    node, = site.start(0)
    put(node, "/old", b"v")
    stop([node])
    living, = site.start(1)
    put(living, "/new", b"v")
    node, = site.start(0, is_ready=False)
    join_other_data(node)
    assert (get(node, "/old"), get(node, "/new")) == (404, b"v")
    until(lambda: site.files(0, "*-final.kvd.ignored"), "the file is set aside")


def test_a_full_disk_keeps_the_node_up_and_the_old_file(site):
    def confine():
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, 100_000))

    node, = site.start(0, every="1s", confine=confine)
    put(node, "/k", b"saved")
    until_saved(node)
    put(node, "/large", b"x" * 200_000)
    until(lambda: b"\nkvd_snapshot_failed 1\n" in node.call("GET", "/metrics").body, "it reports the failure", 20)
    assert get(node, "/k") == b"saved" and b"[!]snapshot:" in node.call("GET", "/readyz?verbose").body
    node.send_signal(signal.SIGTERM)
    until(lambda: sum("saving the final" in event["message"] for event in node.events) > 1, "it tries again", 20)
    assert run_kvd("snapshot", str(site.folder / "elsewhere.kvd"), "--node", node.url).returncode == 0
    node.send_signal(signal.SIGTERM)
    assert node.wait() == 4
    site.drop_journals(0)
    node, = site.start(0)
    assert (get(node, "/k"), get(node, "/large")) == (b"saved", 404)


@pytest.mark.parametrize("call", ["fsync", "rename", "unlink"])
@pytest.mark.extended
def test_a_kill_at_any_step_leaves_a_complete_snapshot(site, call):
    """Kills the node before each such system call of a whole life: restore, first write, stop."""
    for _ in range(2):  # Only a third snapshot makes it remove one.
        node, = site.start(0)
        put(node, "/k", b"0")
        stop([node])
    for number in itertools.count(1):
        wrapper = site.folder / "traced"
        wrapper.write_text(f"#!/bin/sh\nexec strace -D -f -qq -o /dev/null -e trace={call} "
                           f'-e inject={call}:signal=KILL:when={number} {BINARY} "$@"\n')
        wrapper.chmod(0o700)
        node, = site.start(0, is_ready=False, binary=wrapper)
        until(lambda node=node: node.process.poll() is not None or is_serving(node), "it is ready or killed", 40)
        with contextlib.suppress(Closed, OSError):
            node.call("PUT", "/k", b"%d" % number)
        node.send_signal(signal.SIGTERM)
        is_orderly = node.wait(40) == 0
        node, = site.start(0)
        value = int(get(node, "/k"))
        assert value == number if is_orderly else value <= number
        stop([node])
        if is_orderly:
            break
    assert number > 1, "it was never killed"


def test_snapshots_do_not_depend_on_the_tokens_of_clients(site):
    tokens, key = site.folder / "tokens", site.folder / "key"
    tokens.write_text("admin shop-token-0123456789 shop\n")
    key.write_text("a-cluster-key-0123456789abcdefghij\n")
    arguments = ("--token-file", str(tokens), "--cluster-key-file", str(key))
    bearer = {"Authorization": "Bearer shop-token-0123456789"}
    node, = site.start(0, arguments=arguments)
    assert node.call("PUT", "/v1/maps/shop", b'{"ttl":"1h"}', bearer).status == 200
    assert node.call("PUT", "/v1/maps/shop/k", b"v", bearer).status == 201
    stop([node])
    node, = site.start(0, arguments=arguments)
    assert node.call("GET", "/v1/maps/shop/k", None, bearer).body == b"v"
    assert node.call("GET", "/v1/snapshot", None, bearer).status == 403


@pytest.mark.extended
def test_a_stop_does_not_wait_for_a_node_that_has_crashed(site):
    nodes = site.start(0, 1, 2, limits={"evictAfter": 600_000})
    put(nodes[0], "/k?w=all", b"v")
    site.until_keepers(0, 1, 2)
    kill(nodes[2:])
    until(lambda: all(each["state"] == "active" and each["owner"] != "n2"
                      for each in nodes[0].call("GET", "/v1/ring").json()["partitions"]), "a failover", 30)
    stop(nodes[:2])
    assert get(site.start(0, 1, 2)[0], "/k") == b"v"


@pytest.mark.extended
@pytest.mark.parametrize("milliseconds", range(20, 200, 15))
def test_signals_that_are_a_moment_apart_end_all_nodes(site, milliseconds):
    nodes = site.start(0, 1, 2)
    put(nodes[0], "/k", b"v")
    for node in nodes:
        node.send_signal(signal.SIGTERM)
        lasts(milliseconds / 1000)
    assert [node.wait(40) for node in nodes] == [0, 0, 0]
    assert get(site.start(0, 1, 2)[0], "/k") == b"v"


def test_two_nodes_cannot_share_a_directory(site):
    site.start(0)
    done = run_kvd("serve", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--cluster", own_cluster(), "--data-dir",
                   str(site.folder / "0"))
    assert done.returncode == 1 and "another node is using" in done.stderr


def test_without_a_directory_the_last_node_says_what_ends_with_it(start):
    node = start()
    for key in "abc":
        put(node, f"/{key}", b"v")
    node.stop()
    assert [(event["level"], event["keys"]) for event in node.events if event.get("type") == "DISCARDED"] == [
        ("warning", "3")]


def test_metrics_tell_a_restart_that_kept_the_data_from_one_that_lost_it(site):
    def origin(node):
        lines = node.call("GET", "/metrics").body.decode().splitlines()
        samples = dict(line.rsplit(" ", 1) for line in lines if line.startswith("kvd_cluster_"))
        return float(samples["kvd_cluster_founded_timestamp_seconds"]), samples["kvd_cluster_restored"]

    began = time.time()
    node, = site.start(1)
    founded, restored = origin(node)
    assert began - 1 < founded < time.time() + 1 and restored == "0"
    assert node.call("PUT", "/k", b"v").status == 201
    site.until_keepers(1)
    stop([node])
    node, = site.start(1)
    assert origin(node)[0] > founded and origin(node)[1] == "1"
    founded = origin(node)[0]
    stop([node])
    node, = site.start(2)
    assert origin(node)[0] > founded and origin(node)[1] == "0"
