"""What a snapshot and a restore guarantee when clients retry, nodes fail, and files or clocks are wrong."""

import json
import os
import pty
import struct
import subprocess

import pytest

import snapshots
from node import BINARY, run_kvd, until
from scripted import Scripted
from streams import nodes

HOSTS = 3


def save(node, file, *arguments):
    done = run_kvd("snapshot", str(file), "--node", node.url, *arguments, seconds=60)
    assert done.returncode == 0, done
    return done.stdout


def fill(node, count):
    for first in range(0, count, 1000):
        batch = [{"op": "put", "key": f"k{number}", "value": "v" * 40} for number in range(first, first + 1000)]
        assert node.call("POST", "/v1/batch", json.dumps(batch)).status == 200


def keys(node):
    return node.call("GET", "/v1/cluster").json()["keys"]


def logged(node, words):
    return [event for event in node.events if words in event["message"]]


def epoch(answer):
    return int(answer.etag.strip('"').split("-")[1])


def with_origin(data, time, machine_time=None):
    """The same snapshot, as a cluster with other clocks would have written it."""
    head = data[:8] + struct.pack("<QQ", 1 if machine_time is None else 2, time)
    last = snapshots.xxh3(head)
    blocks = [] if machine_time is None else [(7, struct.pack("<QQ", machine_time, 0))]
    at = 32
    while at < len(data):
        length, kind = struct.unpack_from("<II", data, at)
        blocks.append((kind, data[at + 16:at + length]))
        at += length
    result = head + struct.pack("<Q", last)
    for kind, payload in blocks:
        payload = payload[:16] + struct.pack("<Q", len(result)) if kind == 5 else payload
        first = len(payload) + 16 | kind << 32
        last = snapshots.xxh3(payload, first ^ last)
        result += struct.pack("<QQ", first, last) + payload
    return result


@pytest.fixture(scope="module")
def large(io, tmp_path_factory):
    """A snapshot that takes a while to restore."""
    file = tmp_path_factory.mktemp("large") / "large.kvd"
    with nodes(io, 1, memory="256MiB") as ((node,), _):
        fill(node, 100_000)
        assert node.call("PUT", "/counter", b"500").status == 201
        assert node.call("POST", "/v1/logs/orders?split=lines", b"order\n" * 100).status == 201
        save(node, file)
    return file


class TestFounding:
    def test_no_client_gets_in_before_the_data_is_back(self, start, large):
        node = start("--restore", str(large), is_ready=False)
        answer = until(lambda: (one := node.call("POST", "/counter?op=incr", b"")).status != 503 and one, "a write", 60)
        assert answer.body == b"501" and keys(node) >= 100_001
        assert node.call("POST", "/v1/logs/orders", b"new").json()["position"] == 101
        assert node.call("GET", "/v1/lost").json()["restored"]["complete"]

    def test_another_node_takes_over(self, cluster, large):
        all = cluster.start(None, "--expect", "3", "--restore", str(large), is_ready=False)
        first = until(lambda: [node for node in all if logged(node, "restoring")], "one restores", 20, 0.002)[0]
        cluster.kill(first)
        assert not logged(first, "restored:"), "the snapshot is too small to interrupt"
        others = [node for node in all if node is not first]
        assert others[0].call("GET", "/readyz").status == 503
        until(lambda: others[0].call("GET", "/counter").status == 200, "the data is back", 60)
        until(lambda: [keys(node) >= 100_001 for node in others] == [True, True], "both have all keys")

    @pytest.mark.extended
    @pytest.mark.parametrize("has_majority", [True, False], ids=["majority", "no majority"])
    def test_an_operator_goes_on_when_nobody_has_the_file(self, cluster, large, has_majority):
        first, = cluster.start(cluster.network.hosts[:1], "--expect", "3", "--restore", str(large), is_ready=False)
        other, third = cluster.start(cluster.network.hosts[1:], "--expect", "3", is_ready=False)
        until(lambda: logged(first, "restoring"), "it restores", 20, 0.002)
        cluster.kill(first)
        until(lambda: "has stopped" in (cluster.view(other)["awaited_data"] or ""), "it says what it waits for", 20)
        assert "restoring" in other.call("PUT", "/new", b"v").problem(503)["detail"]
        assert cluster.view(other)["partitions"]["stalled"] == 0
        if not has_majority:
            cluster.kill(third)
            until(lambda: not (view := cluster.view(other))["quorum"] and
                  [member["status"] for member in view["members"]].count("Unhealthy") == 2, "it has no majority", 20)
        done = other.host.run([str(BINARY), "recover", "--yes"])
        assert done.returncode == 0 and cluster.view(other)["awaited_data"] is None, done
        until(lambda: other.call("PUT", "/new", b"v").status in (200, 201), "it takes writes", 20)
        assert not other.call("GET", "/v1/lost").json()["restored"]["complete"]

    def test_a_file_yields_to_the_living_cluster(self, cluster, start, tmp_path):
        source, file = start(), tmp_path / "old.kvd"
        assert source.call("PUT", "/price", b"old").status == 201
        save(source, file)
        first, _, third = cluster.start_in_step("--restore", str(file))
        until(lambda: first.call("PUT", "/price", b"new").status == 200, "the cluster takes writes")
        cluster.kill(third)
        cluster.network.isolate(third.host)
        third, = cluster.start([third.host], "--restore", str(file))
        assert third.call("GET", "/price").body == b"old"
        cluster.network.heal()
        until(cluster.is_one, "it has joined", 60)
        assert third.call("GET", "/price?read=linearizable").body == b"new"

    def test_revisions_grow_although_the_clock_is_behind(self, start, tmp_path):
        old, file = start(), tmp_path / "ahead.kvd"
        before = old.call("PUT", "/lock", b"first")
        data = old.call("GET", "/v1/snapshot").body
        file.write_bytes(with_origin(data, struct.unpack_from("<Q", data, 16)[0] + 3_600_000))
        new = start("--restore", str(file))
        assert epoch(new.call("GET", "/lock")) > epoch(before) + 3600 * 8


class TestRestoring:
    def test_revisions_grow_in_a_cluster_that_is_older_than_the_file(self, start, tmp_path):
        older, file = start(), tmp_path / "file"
        own = epoch(older.call("PUT", "/own", b"v"))
        newer = start()
        until(lambda: newer.call("POST", f"/v1/snapshot?epoch={own + 9}", newer.call("GET", "/v1/snapshot").body).status
              == 200, "its revisions are higher")
        before = newer.call("PUT", "/lock", b"v")
        save(newer, file)
        assert run_kvd("restore", str(file), "--to", older.url).returncode == 0
        assert epoch(older.call("GET", "/lock")) > epoch(before) > own and older.call("GET", "/own").body == b"v"

    def test_times_to_live_follow_the_clock_of_the_snapshot(self, start, tmp_path):
        old, new, file = start(), start(), tmp_path / "file"
        assert old.call("PUT", "/session?ttl=30m", b"v").status == 201
        data = old.call("GET", "/v1/snapshot").body
        time, = struct.unpack_from("<Q", data, 16)
        # Ten minutes have passed by the machine's clock.
        file.write_bytes(with_origin(data, time, time - 600_000))
        assert run_kvd("restore", str(file), "--to", new.url).returncode == 0
        assert round(int(new.call("GET", "/session").header("kvd-ttl")[:-2]) / 600_000) == 2

    def test_values_that_a_change_of_mode_has_hidden_stay_hidden(self, start, tmp_path):
        old, new, file = start(), start(), tmp_path / "file"
        for key in "ab":
            assert old.call("PUT", f"/v1/maps/m/{key}", b"old").status == 201
        assert old.call("PUT", "/v1/maps/m", b'{"mode":"atomic"}').status == 200
        assert old.call("PUT", "/v1/maps/m/a", b"new").status == 201
        assert "1 key," in save(old, file)
        assert run_kvd("restore", str(file), "--to", new.url).stdout == "1 written\n"
        assert (new.call("GET", "/v1/maps/m/a").body, new.call("GET", "/v1/maps/m/b").status) == (b"new", 404)

    def test_a_log_that_retention_overtakes_ends_where_it_did(self, start, tmp_path):
        old, new, file = start(), start(), tmp_path / "file"

        def append(thousands):
            for _ in range(thousands):
                assert old.call("POST", "/v1/logs/l?split=lines", (b"m" * 999 + b"\n") * 1000).status == 201

        assert old.call("PUT", "/v1/logs/l", b'{"keep":{"messages":20000}}').status == 200
        append(20)
        # Otherwise the kernel may buffer the whole snapshot.
        with old.connect(timeout=60, receive_buffer=256 << 10) as reader:
            reader.send(b"GET /v1/snapshot HTTP/1.0\r\nHost: kvd\r\n\r\n")
            data = b""
            while len(data) < 100_000:
                data += reader.socket.recv(100_000)
            append(18)
            data += b"".join(iter(lambda: reader.socket.recv(1 << 20), b""))
        file.write_bytes(data.partition(b"\r\n\r\n")[2])
        saved = snapshots.read(file.read_bytes()).logs["l"].messages
        assert 1 in saved and 18_000 not in saved, "the file has no gap"
        assert run_kvd("restore", str(file), "--to", new.url).returncode == 0
        page = new.call("GET", "/v1/logs/l?limit=1").json()
        assert page["first"] > 18_000 and page["last"] == max(saved) >= 20_000

    def test_an_item_that_is_refused_does_not_stop_the_rest(self, start, tmp_path):
        old, new, file = start(), start("--replicas", "1", limits={"key": 100}), tmp_path / "file"
        fill(old, 1000)
        assert old.call("PUT", "/" + "x" * 200, b"v").status == 201
        assert old.call("PUT", "/v1/maps/files/long", b"x" * (2 << 20)).status == 201
        assert old.call("PUT", "/v1/maps/files", b'{"mode":"checked","replicas":3}').status == 200
        save(old, file)
        done = run_kvd("restore", str(file), "--to", new.url)
        assert (done.returncode, done.stdout) == (1, "1001 written, 1 failed\n") and "x" * 200 in done.stderr, done
        assert run_kvd("restore", str(file), "--to", new.url).stdout == "0 written, 1001 kept, 1 failed\n"
        assert len(new.call("GET", "/v1/maps/files/long").body) == 2 << 20
        assert new.call("GET", "/v1/maps/files").json()["settings"]["mode"] == "checked"


class TestSaving:
    @pytest.mark.parametrize("missing", [1, 40, 41])
    def test_a_response_that_ends_early_fails(self, start, missing):
        node = start()
        assert node.call("PUT", "/k", b"v").status == 201
        data = node.call("GET", "/v1/snapshot").body
        with Scripted(lambda _: b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + data[:-missing]) as proxy:
            done = subprocess.run([BINARY, "snapshot", "-", "--node", proxy.url], capture_output=True, timeout=20)
        assert done.returncode == 1 and b"truncated" in done.stderr

    def test_what_is_left_without_a_majority(self, io, tmp_path):
        file = tmp_path / "left.kvd"
        with nodes(io, 3) as (all, _):
            until(lambda: sum(one["replicas"] for one in all[0].call("GET", "/v1/cluster").json()["members"]) == 3072,
                  "all nodes have copies", 20)
            for number in range(50):
                assert all[0].call("PUT", f"/k{number}?w=all", b"v" * 2000 * number).status == 201
            assert all[0].call("POST", "/v1/logs/l?w=all", b"m").status == 201
            until(lambda: all[0].call("GET", "/v1/logs/l?read=local").json()["last"] == 1, "it is committed here")
            for node in all[1:]:
                node.process.kill()

            def status():
                with all[0].connect() as connection:
                    return connection.call("HEAD", "/v1/snapshot").status

            # Each core has its own timeout, and a new connection may reach any of them.
            until(lambda: {status() for _ in range(32)} == {503}, "all cores give up on a majority", 20, 0.2)
            done = run_kvd("snapshot", str(file), "--node", all[0].url)
            assert done.returncode == 1 and "--partial" in done.stderr and not file.exists()
            assert "50 keys, 1 message of logs (partial)" in save(all[0], file, "--partial")
        assert snapshots.read(file.read_bytes()).is_partial

    @pytest.mark.parametrize("link", [os.symlink, os.link])
    def test_the_file_is_private_and_no_link_is_written_through(self, node, tmp_path, link):
        other, file = tmp_path / "other", tmp_path / "backup"
        other.write_bytes(b"other")
        link(other, tmp_path / "backup.incomplete")
        save(node, file)
        assert other.read_bytes() == b"other" and file.lstat().st_mode == 0o100600

    def test_an_empty_snapshot_does_not_replace_a_full_one(self, start, tmp_path):
        node, file = start(), tmp_path / "backup"
        assert node.call("PUT", "/k", b"v").status == 201
        save(node, file)
        assert node.call("DELETE", "/k").status == 204
        done = run_kvd("snapshot", str(file), "--node", node.url)
        assert done.returncode == 1 and "--force" in done.stderr
        assert "1 key, 0 messages" in run_kvd("snapshot", "--check", str(file)).stdout
        assert "0 keys" in save(node, file, "--force")
        file.write_bytes(file.read_bytes()[:-1])
        done = run_kvd("snapshot", "--check", str(file))
        assert done.returncode == 1 and "incomplete" in done.stderr

    def test_a_terminal_shows_progress(self, node, tmp_path):
        leader, follower = pty.openpty()
        with open(leader, "rb", buffering=0) as screen, open(follower, "wb") as terminal:
            subprocess.run([BINARY, "snapshot", tmp_path / "file", "--node", node.url], stderr=terminal, check=True)
            assert screen.read(100).startswith(b"\rsaving: 0 MiB")
