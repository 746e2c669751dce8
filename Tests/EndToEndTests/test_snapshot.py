"""Snapshots: all that a cluster has in one file, while it is written to and loses a node; and back into another."""

import itertools
import json
import os
import random
import subprocess
import threading
from pathlib import Path

import pytest

import snapshots
from node import BINARY, Node, own_cluster, run_kvd, until
from streams import nodes

LONG = bytes(range(256)) * 1200


def address(node):
    return "%s:%d" % node.address


def save(node, file):
    """What `kvd snapshot` saves of a node's cluster, read by a reader of our own."""
    done = run_kvd("snapshot", str(file), "--node", address(node), seconds=60)
    assert done.returncode == 0, done
    assert [path.name for path in Path(file).parent.iterdir() if "incomplete" in path.name] == []
    return snapshots.read(Path(file).read_bytes())


def restore(node, file, *arguments):
    done = run_kvd("restore", str(file), "--to", address(node), *arguments, seconds=60)
    assert done.returncode == 0, done
    return done.stdout


def put(node, key, value, query="", **fields):
    assert node.call("PUT", key + query, value, fields).status in (200, 201)


def fill(all):
    """Something of everything."""
    first, second = all[0], all[-1]
    for number in range(300):
        put(all[number % len(all)], f"/k{number}", f"value {number}")
    assert first.call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}').status == 200
    assert first.call("PUT", "/v1/maps/sessions", b'{"ttl":"2h","history":65536}').status == 200
    until(lambda: {node.call("GET", "/v1/maps/sessions").json()["settings"]["ttl"] for node in all} == {"2h"},
          "all nodes have the settings")
    put(second, "/v1/maps/bank/alice", b'{"balance":10}', **{"Content-Type": "application/json"})
    put(first, "/v1/maps/sessions/s", b"usual")
    put(second, "/v1/maps/sessions/long", b"", "?ttl=1h", **{"Content-Type": "text/x-own; a=b"})
    put(first, "/touched", b"again")
    assert first.call("POST", "/touched?op=touch&ttl=1h", b"").status == 200
    put(second, "/dir/%C3%BC%20%2Fx", b"odd")
    for number, size in enumerate((70_000, len(LONG), 1)):
        put(all[number % len(all)], f"/v1/maps/images/{number}", LONG[:size], **{"Content-Type": "image/png"})
    assert first.call("PUT", "/v1/logs/few", b'{"keep":{"messages":3}}').status == 200
    for number in range(40):
        for log in ("orders", "few"):
            assert second.call("POST", f"/v1/logs/{log}", f"{log} {number}").status == 201
    assert first.call("POST", "/v1/logs/removed", b"x").status == 201
    assert first.call("DELETE", "/v1/logs/removed").status == 204
    assert first.call("POST", "/v1/logs/removed", b"anew").status == 201


KEYS = [("/touched", True), ("/dir/%C3%BC%20%2Fx", False), ("/v1/maps/bank/alice", False),
        ("/v1/maps/sessions/s", True), ("/v1/maps/sessions/long", True),
        *((f"/v1/maps/images/{number}", False) for number in range(3)),
        *((f"/k{number}", False) for number in range(300))]
LOGS = ["orders", "few", "removed"]
MAPS = ["bank", "sessions"]


def compare(one, other):
    """Both have the same, to clients."""
    for key, is_mortal in KEYS:
        # This node's copy may be a moment behind.
        until(lambda key=key: other.call("GET", key).status == one.call("GET", key).status, f"{key} is there")
        first, second = one.call("GET", key), other.call("GET", key)
        assert (first.status, first.body, first.header("content-type")) == (
            second.status, second.body, second.header("content-type")), key
        lives = [answer.header("kvd-ttl") for answer in (first, second)]
        assert [life is not None for life in lives] == [is_mortal] * 2, (key, lives)
        assert not is_mortal or abs(int(lives[0][:-2]) - int(lives[1][:-2])) < 20_000, (key, lives)
    for log in LOGS:
        assert one.call("GET", f"/v1/logs/{log}").json() == other.call("GET", f"/v1/logs/{log}").json(), log
    for name in MAPS:
        settings = [node.call("GET", f"/v1/maps/{name}?limit=1").json()["settings"] for node in (one, other)]
        assert settings[0] == settings[1], name


def save_before_it_expires(node, file):
    """A snapshot with a value in it that has expired since. The slower the machine, the longer that has to live."""
    for milliseconds in (300, 1200, 4800, 19200):
        put(node, "/v1/maps/sessions/short", b"gone", f"?ttl={milliseconds}ms")
        saved = save(node, file)
        if ("sessions", "short") in saved.values:
            until(lambda: node.call("GET", "/v1/maps/sessions/short").status == 404, "it has expired", 30)
            return saved
    raise AssertionError("no snapshot has the value that was about to expire")


def test_everything_comes_back(io, tmp_path):
    file = tmp_path / "all.kvds"
    with nodes(io, 3) as (old, _), nodes(io, 3) as (new, _):
        fill(old)
        saved = save_before_it_expires(old[1], file)
        assert saved.repeated == [] and len(saved.values) == len(KEYS) + 1
        assert saved.logs["orders"].messages == {number + 1: b"orders %d" % number for number in range(40)}
        assert saved.logs["few"].keep == (3, 0, 0) and saved.logs["few"].next == 41
        assert "1 expired" in restore(new[2], file)
        compare(old[0], new[0])
        assert new[1].call("GET", "/v1/maps/sessions/short").status == 404
        assert new[1].call("POST", "/v1/logs/orders", b"next").json()["position"] == 41
        # What is there stays, unless it is said otherwise.
        put(new[0], "/k1", b"newer")
        put(new[0], "/v1/maps/images/1", b"newer")
        assert "written" in restore(new[0], file)
        assert new[1].call("GET", "/k1").body == new[1].call("GET", "/v1/maps/images/1").body == b"newer"
        assert new[1].call("GET", "/v1/logs/orders").json()["last"] == 41
        restore(new[1], file, "--replace")
        compare(old[2], new[2])
        # The same over HTTP alone, for one that is short.
        small = tmp_path / "small.kvds"
        with nodes(io, 1) as ((node,), _):
            put(node, "/a", b"1")
            assert node.call("POST", "/v1/logs/l", b"m").status == 201
            small.write_bytes(node.call("GET", "/v1/snapshot").body)
        answer = new[0].call("POST", "/v1/snapshot", small.read_bytes())
        assert answer.status == 200 and answer.json() == {"written": 2, "kept": 0, "expired": 0}
        assert new[1].call("GET", "/a").body == b"1" and new[1].call("GET", "/v1/logs/l/1").body == b"m"


def test_a_restore_of_the_same_again_changes_nothing(io, tmp_path):
    file = tmp_path / "all.kvds"
    with nodes(io, 1) as ((node,), _):
        fill([node])
        save(node, file)
        etags = [node.call("GET", key).header("etag") for key, _ in KEYS]
        restore(node, file)
        assert etags == [node.call("GET", key).header("etag") for key, _ in KEYS]
        assert node.call("GET", "/v1/logs/orders").json()["last"] == 40


@pytest.mark.parametrize("is_prepared", [False, True])
def test_a_long_value_gets_no_time_to_live_from_its_map(start, tmp_path, is_prepared):
    source, target = start(), start()
    put(source, "/v1/maps/files/long", LONG)
    assert (target if is_prepared else source).call("PUT", "/v1/maps/files", b'{"ttl":"1h"}').status == 200
    save(source, tmp_path / "all.kvds")
    restore(target, tmp_path / "all.kvds")
    put(target, "/v1/maps/files/new", b"v")
    assert [bool(target.call("GET", f"/v1/maps/files/{key}").header("kvd-ttl")) for key in ("long", "new")] == [
        False, True]


@pytest.mark.parametrize("was_deleted", [False, True])
def test_a_log_that_has_only_settings_is_filled(start, tmp_path, was_deleted):
    source, target = start(), start()
    assert source.call("PUT", "/v1/logs/l", b'{"keep":{"messages":3}}').status == 200
    assert source.call("POST", "/v1/logs/l?split=lines", b"1\n2\n3\n4\n5\n").status == 201
    save(source, tmp_path / "all.kvds")
    if was_deleted:
        assert target.call("POST", "/v1/logs/l?split=lines", b"old\n" * 9).status == 201
        assert target.call("DELETE", "/v1/logs/l").status == 204
    assert target.call("PUT", "/v1/logs/l", b'{"keep":{"messages":4}}').status == 200
    restore(target, tmp_path / "all.kvds")
    assert target.call("POST", "/v1/logs/l", b"6").json()["position"] == 6
    assert [message["value"] for message in target.call("GET", "/v1/logs/l").json()["messages"]] == list("3456")


@pytest.mark.parametrize("victim", range(3))
def test_a_log_gives_way_on_all_nodes(io, tmp_path, victim):
    """Its positions go on from the snapshot's, also when a copy of it takes over."""
    file = tmp_path / "log.kvds"
    with nodes(io, 1) as ((node,), _):
        assert node.call("PUT", "/v1/logs/l", b'{"keep":{"messages":3}}').status == 200
        for number in range(40):
            assert node.call("POST", "/v1/logs/l", b"%d" % number).status == 201
        before = node.call("GET", "/v1/logs/l").json()
        save(node, file)
    with nodes(io, 3) as (all, _):
        for number in range(5):
            assert all[0].call("POST", "/v1/logs/l", b"other").status == 201
        restore(all[0], file, "--replace")
        assert [node.call("GET", "/v1/logs/l").json() for node in all] == [before] * 3
        all[victim].process.kill()
        survivor = all[victim - 1]
        until(lambda: survivor.call("POST", "/v1/logs/l?timeout=1s", b"next").status == 201, "it goes on", 20)
        after = survivor.call("GET", "/v1/logs/l").json()
        assert after["last"] >= 41 and after["messages"][0]["value"] in ("38", "39", "next")


@pytest.mark.extended
def test_while_clients_write_and_a_node_is_killed(io, tmp_path):
    """What nobody changes is there exactly once, whatever else happens; and all that is there was written."""
    with nodes(io, 3) as (all, _):
        for number in range(3000):
            put(all[number % 3], f"/v1/maps/kept/{number}", b"%d" % number * 300)
        is_over = threading.Event()
        written = [0]

        def write():
            with all[0].connect(timeout=30) as client:
                while not is_over.is_set():
                    written[0] += 1
                    client.call("PUT", f"/v1/maps/busy/{written[0] % 500}", b"%d" % written[0])
                    if written[0] % 3 == 0:
                        client.call("DELETE", f"/v1/maps/busy/{written[0] * 7 % 500}")

        writer = threading.Thread(target=write)
        writer.start()
        try:
            with all[0].connect(timeout=60) as reader:
                reader.send(b"GET /v1/snapshot HTTP/1.0\r\nHost: kvd\r\n\r\n")
                data = reader.socket.recv(100_000)
                all[2].process.kill()
                while more := reader.socket.recv(1 << 20):
                    data += more
        finally:
            is_over.set()
            writer.join(30)
        assert data.startswith(b"HTTP/1.1 200")
        saved = snapshots.read(data.partition(b"\r\n\r\n")[2])
        assert saved.repeated == []
        kept = {key: value.value for (name, key), value in saved.values.items() if name == "kept"}
        assert kept == {str(number): b"%d" % number * 300 for number in range(3000)}
        busy = [int(value.value) for (name, _), value in saved.values.items() if name == "busy"]
        assert busy and max(busy) <= written[0]


class Bank:
    """Accounts of an atomic map, between which clients move money until they are told to stop."""

    COUNT, BALANCE = 1500, 100

    def __init__(self, nodes):
        self.nodes, self.done, self.wrong, self.is_over = nodes, 0, [], threading.Event()
        self.numbers = itertools.count()
        assert nodes[0].call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}').status == 200
        until(lambda: all(node.call("GET", "/v1/maps/bank").json()["settings"]["mode"] == "atomic" for node in nodes),
              "the mode on all nodes")
        with nodes[0].connect(timeout=30) as client:
            for number in range(self.COUNT):
                assert client.call("PUT", f"/v1/maps/bank/{number}", self.value(self.BALANCE).encode()).status == 201
        self.clients = [threading.Thread(target=self.work, args=(number,)) for number in range(4)]
        for client in self.clients:
            client.start()

    @staticmethod
    def value(balance):
        return f"{balance} ".ljust(2000, "x")

    @staticmethod
    def total(values):
        return sum(int(value.split()[0]) for value in values)

    def transfer(self, client, chance, place):
        def batch(*operations):
            body = [{"map": "bank", **operation} for operation in operations]
            return client.call("POST", "/v1/batch?atomic=true", json.dumps(body).encode())

        names = [str(number) for number in chance.sample(range(self.COUNT), 2)]
        source, target = batch(*({"op": "get", "key": name} for name in names)).json()
        if source["status"] != 200 or target["status"] != 200:
            return
        amount = chance.randint(0, 50)
        balance = self.total([target["value"]])
        changes = [{"op": "put", "key": names[0], "value": self.value(self.total([source["value"]]) - amount),
                    "if-match": source["etag"]},
                   {"op": "put", "key": names[1], "value": self.value(balance + amount), "if-match": target["etag"]}]
        if chance.random() < 0.2:
            # The second one is closed, and a new one has its money; another is there for a moment.
            changes[1:] = [{"op": "delete", "key": names[1], "if-match": target["etag"]},
                           {"op": "put", "key": f"new-{next(self.numbers)}", "value": self.value(balance + amount)},
                           {"op": "put", "key": f"short-{place}", "value": "0 ", "ttl": "20ms"}]
        status = batch(*changes).status
        if status == 200:
            self.done += 1
        elif status != 412:
            self.wrong.append(status)

    def work(self, place):
        chance = random.Random(place)
        with self.nodes[place % len(self.nodes)].connect(timeout=30) as client:
            while not self.is_over.is_set():
                self.transfer(client, chance, place)

    def stop(self):
        self.is_over.set()
        for client in self.clients:
            client.join(30)


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.extended
def test_atomic_batches_are_whole(io, tmp_path, count):
    """Nothing that is moved between two keys is in a snapshot twice, or not at all; nor after a restore."""
    file = tmp_path / "bank.kvds"
    with nodes(io, count) as (all, _):
        bank = Bank(all)
        changes = 0
        try:
            for round in range(6):
                before = bank.done
                saved = save(all[round % count], file)
                changes += saved.changes
                values = [value.value.decode() for (name, _), value in saved.values.items() if name == "bank"]
                assert saved.repeated == [] and bank.total(values) == bank.COUNT * bank.BALANCE
                until(lambda before=before: bank.done > before, "transfers go on")
        finally:
            bank.stop()
        assert bank.wrong == [] and changes > 0
    with nodes(io, count) as (all, _):
        restore(all[-1], file)
        saved = {key: value.value for (name, key), value in saved.values.items() if name == "bank" and not value.expiry}
        with all[0].connect(timeout=30) as client:
            for key, value in saved.items():
                assert client.call("GET", f"/v1/maps/bank/{key}?read=committed").body == value
            listed = client.call("GET", "/v1/maps/bank?limit=5000").json()["keys"]
        assert sorted(listed) == sorted(saved)


def damaged(data):
    """Files that aren't whole snapshots, and what is said of them."""
    half = len(data) // 2
    changed = data[:half] + bytes([data[half] ^ 1]) + data[half + 1:]
    return {
        "empty": (b"", "empty"), "cut": (data[:-1], "incomplete"), "half": (data[:half], "incomplete"),
        "changed": (changed, "damaged"), "text": (b'{"keys":[]}\n' * 9, "not a kvd snapshot"),
        "windows": (data.replace(b"\n", b"\r\n"), "damaged")}


def test_what_is_damaged_is_refused_as_a_whole(io, tmp_path):
    with nodes(io, 1) as ((node,), _):
        for number in range(50):
            put(node, f"/k{number}", b"x" * 50)
        data = node.call("GET", "/v1/snapshot").body
        for number in range(50):
            assert node.call("DELETE", f"/k{number}").status == 204
        for name, (content, word) in damaged(data).items():
            file = tmp_path / name
            file.write_bytes(content)
            done = run_kvd("restore", str(file), "--to", address(node))
            assert done.returncode == 1 and word in done.stderr and name in done.stderr, done
            assert word in node.call("POST", "/v1/snapshot", content).problem(400)["detail"]
        assert node.call("GET", "/v1/maps/default").json()["keys"] == []
        piped = subprocess.run([str(BINARY), "restore", "-", "--to", address(node)], input=data, capture_output=True)
        assert piped.returncode == 1 and b"save it to a file" in piped.stderr
        assert "kvd restore" in node.call("POST", "/v1/snapshot", b"x" * (3 << 20)).problem(413)["detail"]
        with (tmp_path / "whole").open("w+b") as file:
            file.write(data)
            file.seek(0)
            redirected = subprocess.run([str(BINARY), "restore", "-", "--to", address(node)], stdin=file)
        assert redirected.returncode == 0 and node.call("GET", "/k49").body == b"x" * 50


def test_a_snapshot_that_breaks_off_leaves_the_file_before(io, tmp_path):
    """A node that ends takes its snapshots with it."""
    file = tmp_path / "backup"
    file.write_bytes(b"before")
    with nodes(io, 1) as ((node,), _):
        for number in range(60):
            put(node, f"/k{number}", b"x" * 400_000)
        reader = subprocess.Popen([str(BINARY), "snapshot", "-", "--node", address(node)], stdout=subprocess.PIPE,
                                  stderr=subprocess.PIPE)
        assert reader.stdout.read(100_000)
        node.process.kill()
        _, sentence = reader.communicate(timeout=20)
        assert reader.returncode == 1 and sentence
        done = run_kvd("snapshot", str(file), "--node", address(node))
        assert done.returncode == 1 and file.read_bytes() == b"before"
    assert [path.name for path in tmp_path.iterdir()] == ["backup"]


@pytest.mark.both_backends
def test_a_client_that_stops_reading_costs_little(io):
    """And is gone after `limits.sendTimeout`."""
    node = Node(io=io, limits={"sendTimeout": 1500}, memory="512MiB")
    try:
        with node.connect(timeout=30) as client:
            for number in range(150):
                assert client.call("PUT", f"/k{number}", b"x" * (1 << 20)).status == 201
        before = node.resident_bytes()
        stalled = [node.connect(timeout=30) for _ in range(8)]
        for reader in stalled:
            reader.send(b"GET /v1/snapshot HTTP/1.1\r\nHost: kvd\r\n\r\n")
            assert reader.socket.recv(100)
        with node.connect() as client:
            assert client.call("GET", "/k1").status == 200
        assert node.resident_bytes() - before < 16 << 20

        def rest(reader):
            count = 0
            try:
                while more := reader.socket.recv(1 << 20):
                    count += len(more)
            except ConnectionError:
                pass
            return count

        until(lambda: "kvd_connections 1\n" in node.call("GET", "/metrics").body.decode(), "they were closed", 20)
        assert all(rest(reader) < 100 << 20 for reader in stalled)
    finally:
        node.stop()


def test_a_cluster_is_founded_with_a_snapshot(io, tmp_path):
    file = tmp_path / "all.kvds"
    with nodes(io, 1) as ((node,), _):
        fill([node])
        save(node, file)
        arguments = ("--restore", str(file))
        with nodes(io, 3, *arguments) as (all, start):
            def told(node, words):
                return [event for event in node.events if event.get("type") == "RESTORE" and words in event["message"]]

            until(lambda: sum(len(told(one, "restored")) for one in all) == 1, "one of them restored it", 20)
            until(lambda: sum(len(told(one, "is ignored")) for one in all) == 2, "the others left it to that one", 20)
            compare(node, all[0])
            # Newer data stays when a node comes.
            put(all[0], "/k1", b"newer")
            assert all[0].call("DELETE", "/k2").status == 204
            late = start()
            until(lambda: told(late, "is ignored"), "a node that joins ignores it", 20)
            assert late.call("GET", "/k1").body == b"newer" and late.call("GET", "/k2").status == 404
    file.write_bytes(file.read_bytes()[:-1])
    refused = run_kvd("serve", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--cluster", own_cluster(), *arguments)
    assert refused.returncode == 1 and "incomplete" in refused.stderr


def test_who_may(io, tmp_path):
    """Reading takes a token for all maps, restoring one that may write, and settings take an admin."""
    tokens, key = tmp_path / "tokens", tmp_path / "key"
    tokens.write_text("read reader-token-0123456789\nwrite writer-token-0123456789\nadmin admin-token-0123456789\n"
                      "admin some-token-0123456789 shop\n")
    key.write_text("k" * 32)
    for path in (tokens, key):
        path.chmod(0o600)
    node = Node("--token-file", str(tokens), "--cluster-key-file", str(key), io=io, is_ready=False)
    try:
        until(node.is_ready, "it is ready")

        def call(who, method, body=None, query=""):
            fields = {"Authorization": f"Bearer {who}-token-0123456789"} if who else {}
            return node.call(method, f"/v1/snapshot{query}", body, fields).status

        def admin(target, body):
            return node.call("PUT", target, body, {"Authorization": "Bearer admin-token-0123456789"}).status

        def snapshot():
            return node.call("GET", "/v1/snapshot", None, {"Authorization": "Bearer reader-token-0123456789"}).body

        assert admin("/k", b"v") == 201
        assert [call(who, "GET") for who in (None, "reader", "some")] == [401, 200, 403]
        assert [call(who, "POST", snapshot()) for who in (None, "reader", "some", "writer")] == [401, 403, 403, 200]
        assert admin("/v1/maps/m", b'{"ttl":"1h"}') == 200
        saved = snapshot()
        assert admin("/v1/maps/m", b'{"ttl":"2h"}') == 200
        assert [call(who, "POST", saved, "?replace=true") for who in ("writer", "admin")] == [403, 200]
        (tmp_path / "saved").write_bytes(saved)
        for token in "reader-token-0123456789", "unknown-token-0123456789":
            done = run_kvd("restore", str(tmp_path / "saved"), "--to", address(node), environment={"KVD_TOKEN": token})
            assert done.returncode == 1 and "KVD_TOKEN or --token-file" in done.stderr
    finally:
        node.stop()


@pytest.mark.parametrize("target", ["/nowhere/file", "/dev/full/file"])
def test_a_file_that_cannot_be_written(node, target):
    done = run_kvd("snapshot", target, "--node", address(node))
    assert done.returncode == 1 and "cannot write" in done.stderr


def test_a_snapshot_replaces_only_the_contents_of_what_it_is_saved_to(node, tmp_path):
    put(node, "/saved", b"value")
    private, link, pipe = tmp_path / "private", tmp_path / "link", tmp_path / "pipe"
    private.write_bytes(b"before")
    private.chmod(0o640)
    link.symlink_to(private)
    assert save(node, link).values
    assert link.is_symlink() and private.stat().st_mode & 0o777 == 0o640

    os.mkfifo(pipe)
    with subprocess.Popen(["cat", pipe], stdout=subprocess.PIPE) as reader:
        try:
            done = run_kvd("snapshot", str(pipe), "--node", address(node))
            assert done.returncode == 0 and pipe.is_fifo(), done
            assert snapshots.read(reader.communicate(timeout=10)[0]).values
        finally:
            reader.kill()

    done = run_kvd("snapshot", str(tmp_path), "--node", "127.0.0.1:1")
    assert done.returncode == 1 and "Is a directory" in done.stderr, done
