"""Selecting a node, error messages, and the commands for keys and maps."""

import json
import pty
import select
import socket
import subprocess
import threading

import pytest

from commands import Commands, environment, isolated, with_tokens
from node import BINARY, run_kvd

TOKEN = "0123456789abcdefghij"


@pytest.fixture
def kvd(node):
    return Commands(node)


def fill(node, space, keys):
    for start in range(0, len(keys), 5000):
        batch = [{"op": "put", "map": space, "key": key, "value": "v"} for key in keys[start:start + 5000]]
        assert {result["status"] for result in node.call("POST", "/v1/batch", json.dumps(batch)).json()} == {201}


def against_mock(reply, *arguments, scheme="http"):
    """Runs a command against a server that sends `reply`. Returns its result and what the server received."""
    received = []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        def serve():
            with listener.accept()[0] as connection:
                received.append(connection.recv(65536))
                connection.sendall(reply)

        thread = threading.Thread(target=serve)
        thread.start()
        url = "%s://%s:%d" % (scheme, *listener.getsockname())
        done = run_kvd(*arguments, "--node", url, environment={"KVD_TOKEN": TOKEN})
        # Releases the server if the command did not connect.
        with socket.create_connection(listener.getsockname()) as last:
            last.sendall(b"end")
            thread.join()
    return done, received[0]


class TestSelectingANode:
    def test_every_command_accepts_the_option_and_the_variable(self, node, space, tmp_path):
        file = str(tmp_path / "snapshot")
        address = "%s:%d" % node.address
        commands = [
            ["set", space, "1"], ["get", space], ["incr", space], ["keys"], ["del", space], ["map", space], ["ls"],
            ["log", "append", space, "m"], ["log", "tail", space, "--once"], ["snapshot", file], ["restore", file],
            ["recover"], ["health"], ["top"], ["log-level"], ["bench", "-r", "10", "-l", "1"]]
        # The invalid variables would fail any command that used them.
        for option, variables in ((["--node", address], {"KVD_NODE": "no node", "KVD_HTTP": "no node"}),
                                  ([], {"KVD_NODE": address, "KVD_HTTP": "no node"})):
            for command in commands:
                done = run_kvd(*command, *option, environment=variables)
                assert done.returncode == 0, done

    def test_forms_of_an_address(self, node):
        port = node.address[1]
        for address in (f"{port}", f":{port}", f"0.0.0.0:{port}", f"HTTP://localhost:{port}/path"):
            assert run_kvd("get", "livez", "--node", address).stdout == "ok\n"
        for address in ("", "kvd://127.0.0.1:1", "127.0.0.1:http", "127.0.0.1:65536", "http://"):
            done = run_kvd("get", "livez", "--node", address)
            assert done.returncode == 1 and "invalid node address" in done.stderr

    def test_a_host_without_a_port_means_port_3000(self):
        done = isolated("""
          "$0" get k 2>&1 || true
          KVD_NODE=elsewhere "$0" --memory 64MiB --cores 1 2>&1 &
          until "$0" get readyz >/dev/null 2>&1; do kill -0 $!; done
          "$0" bench --node localhost --protocol binary -r 10 -l 1
          "$0" ls localhost; KVD_NODE=localhost "$0" set k v; "$0" get k --node localhost""")
        assert done.returncode == 0 and "PARTITIONS" in done.stdout and done.stdout.endswith("v"), done
        # Only the first command's advice mentions the variable: the node does not warn about it.
        assert "Start a node" in done.stdout and done.stdout.count("KVD_NODE") == 1

    def test_two_different_nodes_are_refused(self, kvd, node):
        assert "Two nodes" in kvd.error("ls", node.url, "--node", "no node", code=64)
        assert "--map default" in kvd.error("get", node.url + "/k", "--node", node.url, code=64)
        assert "--url or --node" in kvd.error("bench", "--url", node.url, "--node", node.url, code=64)
        assert "--url kvd://" in kvd.error("bench", "--protocol", "binary", code=64)

    @pytest.mark.parametrize("command", [["get", "k"], ["ls"]])
    def test_https_never_sends_the_token_in_plain_text(self, command):
        done, received = against_mock(b"", *command, scheme="https")
        assert done.returncode == 1 and TOKEN.encode() not in received and "invalid" not in done.stderr


class TestErrors:
    def test_they_are_sentences(self, kvd, space):
        assert kvd.error("get", "nobody", "--map", space) == f'kvd: key "nobody" not found in map "{space}".\n'
        kvd("set", space, "text")
        for command in (["incr", space], ["log", "append", "a b", "m"], ["log", "tail", "a b"], ["watch", "a b"],
                        ["map", "default", "--mode", "cache"]):
            message = kvd.error(*command)
            assert message.startswith("kvd: ") and message.count("\n") == 1 and '"status"' not in message

    def test_json_shows_the_problem_document(self, kvd, space):
        assert json.loads(kvd.error("get", "nobody", "--map", space, "--json"))["status"] == 404

    def test_a_page_of_a_proxy_is_not_printed(self):
        done, _ = against_mock(b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 6\r\n\r\n<html>", "get", "k")
        assert done.returncode == 1 and done.stderr.endswith(" responded with HTTP status 502.\n")

    def test_tokens(self, start, tmp_path):
        node = with_tokens(start, tmp_path, f"read {TOKEN}\nwrite {TOKEN}w")
        assert "Set KVD_TOKEN" in Commands(node).error("keys")
        assert b"Set KVD_TOKEN" in Commands(node).run("bench", "-r", "5", "-l", "1").stderr
        Commands(node, KVD_TOKEN=TOKEN + "w")("set", "k", "v")
        reader = Commands(node, KVD_TOKEN=TOKEN)
        assert "write" in reader.error("del", "--all")
        assert reader("keys") == "k\n"


class TestKeys:
    def test_map_ttl_and_type(self, kvd, node, space):
        written, = kvd.json("set", "a/b c", '{"n":1}', "--map", space, "--ttl", "1h", "--type", "application/json")
        stored = node.call("GET", f"/v1/maps/{space}/a/b%20c")
        assert written == {"created": True, "revision": stored.header("etag").strip('"')}
        read, = kvd.json("get", "a/b c", "--map", space)
        assert 3_500_000 < int(read.pop("ttl").removesuffix("ms")) <= 3_600_000
        assert read == {"map": space, "key": "a/b c", "value": {"n": 1}, "revision": written["revision"]}
        assert kvd.json("del", "a/b c", "--map", space) == [{"deleted": 1}]
        kvd("set", "binary", "--map", space, input=b"\xff\x00")
        assert kvd.json("get", "binary", "--map", space)[0].items() >= {"value": "/wA=", "base64": True}.items()

    @pytest.mark.parametrize("key", ["health", "v1/cluster", "http://example.invalid/a?b#c"])
    def test_with_a_map_any_text_is_a_key(self, kvd, key):
        kvd("set", key, "mine", "--map", "default")
        assert kvd("get", key, "--map", "default") == "mine"

    def test_a_reserved_word_is_explained(self, kvd):
        assert "--map default" in kvd.error("set", "health", "x")

    @pytest.mark.parametrize("arguments, word", [
        (["set", "k", "v", "--ttl", "soon"], "duration"), (["set", "k", "v", "--type", "a/b\r\nX: y"], "--type"),
        (["get", "k", "--map", "a/b"], "map name"), (["keys", "--map", ""], "map name"),
        (["keys", "--limit", "0"], "--limit"), (["del"], "exactly one"), (["del", "k", "--all"], "exactly one"),
        (["del", "--prefix", ""], "--all"), (["del", "k", "--dry-run"], "--dry-run"),
        (["map", "m", "--mode", "fast"], "--mode"), (["map", "m", "--replicas", "many"], "--replicas")])
    def test_invalid_arguments(self, kvd, arguments, word):
        assert word in kvd.error(*arguments, code=64).splitlines()[0]

    def test_incr(self, kvd, node, space):
        counter = ["incr", "n", "--map", space]
        assert [kvd(*counter), kvd(*counter, "--by", "-5", "--ttl", "1h")] == ["1\n", "-4\n"]
        assert node.call("GET", f"/v1/maps/{space}/n").header("kvd-ttl")
        kvd.error(*counter, "--by", "-1", "--min", "-4")
        kvd.error(*counter, "--by", "9", "--max", "4")
        assert kvd.json(*counter)[0]["value"] == -3

    def test_keys_are_sorted_and_selected(self, kvd, node, space):
        fill(node, space, ["b", "a&b=+", "é", "a\nb", "a", "Z"])
        assert [row["key"] for row in kvd.json("keys", "--map", space)] == ["Z", "a", "a\nb", "a&b=+", "b", "é"]
        assert kvd("keys", "a&b=+", "--map", space) == "a&b=+\n"
        assert kvd("keys", "--map", space, "--limit", "2") == "Z\na\n"
        assert kvd("keys", "a", "--map", space, "--count") == "3\n"
        assert kvd("keys", "nothing", "--map", space) == ""

    @pytest.mark.parametrize("mode", [
        "replicated", *(pytest.param(mode, marks=pytest.mark.extended) for mode in ("atomic", "cache"))])
    def test_listing_and_deleting_many_pages(self, start, mode):
        node = start(limits={"listingKeys": 50, "batchBody": 1000})
        kvd = Commands(node)
        kvd("map", "m", "--mode", mode)
        doomed, kept = [f"a{number:03}" for number in range(230)], ["A", "b"]
        for key in doomed + kept:
            assert node.call("PUT", f"/v1/maps/m/{key}", "v").status == 201
        kvd("set", "a", "in another map")
        assert kvd("keys", "a", "--map", "m").split() == doomed
        assert kvd("keys", "a", "--map", "m", "--limit", "3").split() == doomed[:3]
        assert sorted(kvd("keys", "a", "--map", "m", "--unsorted").split()) == doomed
        assert len(kvd("keys", "--map", "m", "--unsorted", "--limit", "70").split()) == 70
        assert kvd("del", "--prefix", "a", "--map", "m", "--dry-run") == "230 keys would be deleted\n"
        assert kvd("del", "--prefix", "a", "--map", "m") == "230 keys deleted\n"
        assert kvd("keys", "--map", "m").split() == kept
        assert kvd.json("del", "--all", "--map", "m") == [{"deleted": 2}]
        assert kvd("keys") == "a\n"


class TestMapSettings:
    def test_unspecified_settings_are_kept(self, kvd, space):
        assert kvd("map", space) == "mode: replicated\nttl: none\nreplicas: default\nhistory: 0\n"
        kvd("map", space, "--ttl", "1h", "--history", "1k", "--replicas", "1")
        assert kvd.json("map", space, "--mode", "atomic") == [
            {"mode": "atomic", "ttl": "1h", "history": 1024, "replicas": 1}]
        assert "ttl: none" in kvd("map", space, "--ttl", "none")
        kvd("map", space, "--ttl", "1h")
        assert kvd("map", space, "--ttl", "0", "--replicas", "default") == (
            "mode: atomic\nttl: none\nreplicas: default\nhistory: 1024\n")

    def test_a_mode_that_hides_keys_needs_force(self, kvd, space):
        kvd("set", "k", "v", "--map", space)
        assert "--force" in kvd.error("map", space, "--mode", "cache")
        assert kvd("get", "k", "--map", space) == "v"
        assert "mode: cache" in kvd("map", space, "--mode", "cache", "--force")


class TestJSON:
    def test_logs_and_nodes(self, kvd, node, space):
        assert kvd.json("log", "append", space, "one")[0]["position"] == 1
        node.call("POST", f"/v1/logs/{space}", '{\n"n": 2\n}', {"Content-Type": "application/json"})
        messages = kvd.json("log", "tail", space, "--once")
        assert [message["position"] for message in messages] == [1, 2] and messages[1]["value"] == {"n": 2}
        assert len(kvd.json("ls")[0]["members"]) == 1

    def test_watch_accepts_the_common_options(self, kvd, node, space):
        kvd("set", "k", "v", "--map", space)
        with subprocess.Popen([BINARY, "watch", "--map", space, "--json"], stdout=subprocess.PIPE,
                              env=environment(KVD_NODE=node.url)) as watch:
            first = watch.stdout.readline()
            watch.kill()
        assert json.loads(first)["key"] == "k"


def test_common_mistakes_get_advice(kvd, node, space):
    assert "The key is empty" in kvd.error("get", "", code=64)
    assert "kvd keys --node ADDRESS" in kvd.error("--node", node.url, "keys", code=64)
    assert "kvd set KEY -- -5" in kvd.error("set", "n", "-5", code=64)
    kvd("set", "--map", space, "*n", "--", "-5")
    assert kvd("get", "*n", "--map", space) == "-5" and kvd("keys", "*", "--map", space) == "*n\n"
    assert "not a pattern" in kvd.error("keys", "n*", "--map", space, code=0)


def test_a_snapshot_is_not_written_to_a_terminal(kvd):
    screen, terminal = pty.openpty()
    with open(screen), open(terminal):
        assert "binary" in kvd.error("snapshot", "-", stdout=terminal, code=64)


def test_a_terminal_shows_that_a_command_is_retrying(start):
    waiting = start("--expect", "3", is_ready=False, limits={"clusterWait": 100})
    screen, terminal = pty.openpty()
    with open(screen, "rb", buffering=0) as output, open(terminal), subprocess.Popen(
            [BINARY, "del", "--all", "--node", waiting.url], stderr=terminal) as command:
        shown = b""
        while b"retrying" not in shown and select.select([output], [], [], 20)[0]:
            shown += output.read(4096)
        command.kill()
    assert b"retrying for up to 30 s" in shown
