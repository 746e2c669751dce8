"""`kvd top` names planted culprits, and `kvd log-level` changes what a running node logs."""

import fcntl
import json
import os
import pty
import signal
import struct
import subprocess
import termios
from urllib.parse import quote

import pytest

from commands import Commands, with_tokens
from http1 import request
from node import BINARY, until
from streams import nodes


def address(connection):
    return "%s:%d" % connection.socket.getsockname()


def top(node, **headers):
    return node.call("GET", "/v1/top?limit=100", headers=headers).json()


def find(rows, **fields):
    return next((row for row in rows if fields.items() <= row.items()), None)


def test_a_hot_key_a_large_key_and_a_slow_client_are_found_from_another_node(io):
    with nodes(io, 3, memory="256MiB") as ((first, second, third), _), third.connect(receive_buffer=4096) as slow:
        assert third.call("PUT", "/v1/maps/media/video", b"secret" * 2_000_000).status == 201
        slow.send(request("GET", "/v1/maps/media/video"))
        cold = iter(range(10_000_000))

        def report():
            # Every twentieth request is for the hot key, and no other key is requested twice.
            with second.connect() as client:
                keys = [next(cold) if number % 20 else "hot" for number in range(1000)]
                client.send(b"".join(request("GET", f"/v1/maps/shop/{key}") for key in keys))
                assert {client.response().status for _ in keys} == {404}
            [found] = Commands(first).json("top")
            is_hot = find(found["hot_keys"][:1], map="shop", key="hot", top_client="127.0.0.1")
            return is_hot and found["clients"][0]["state"] == "reading" and not found["missing"] and found

        found = until(report, "the hot key and the slow client lead their lists", 30)
        assert found["largest_keys"] == [{"map": "media", "key": "video", "bytes": 12_000_000}]
        assert find(found["clients"][:1], node="n3", address=address(slow))["unsent_bytes"] > 0
        assert found["maps"][0]["map"] == "shop" and found["failed_requests"] == []
        text = Commands(first)("top")
        assert all(word in text for word in ("\nhot ", "11MiB", "slow: reading")) and "secret" not in text + str(found)


def test_requests_say_what_they_waited_for(io):
    with nodes(io, 3, limits={"writeTimeout": 300}) as ((node, *others), _), node.frames() as binary:
        until(lambda: node.call("PUT", "/first?w=3", "").status < 300, "the cluster takes writes", 20)
        owners = {node.call("GET", f"/v1/ring?key=k{number}").json()["owner"]: f"k{number}" for number in range(60)}
        batch = json.dumps([{"op": "put", "key": owners["n2"], "value": "v"}])
        assert node.call("POST", "/v1/batch?w=4", batch).status == 200
        assert find(top(node)["failed_requests"], route="batch")["error"].startswith(("Not applied", "Unknown"))
        for other in others:
            other.send_signal(signal.SIGSTOP)
            os.waitpid(other.process.pid, os.WUNTRACED)
        with node.connect() as client:
            client.send(request("PUT", f"/{owners['n1']}", b"v") + request("PUT", f"/{owners['n2']}", b"v"))
            statuses = [binary.put(owners["n3"].encode(), b"v").status] + [client.response().status for _ in range(2)]
            report = top(node)
            cases = ("n3", binary, "owner"), ("n1", client, "replicas"), ("n2", client, "owner")
            for (owner, connection, cause), status in zip(cases, statuses):
                row = find(report["failed_requests"], key=owners[owner], client=address(connection), status=status)
                # 503 means that the node had lost its lease before the write arrived.
                assert row["waited_for"] == {504: cause, 503: "failover"}[status]
                assert row["duration_ms"] >= 100 and row in report["slow_requests"]
        assert report["missing"] == ["n2", "n3"]


def test_a_slow_upload_is_blamed_on_its_client_and_a_long_poll_is_not_slow(start):
    node = start("--cores", "1")
    assert node.call("GET", "/absent?wait=200ms").status == 404
    with node.connect() as client:
        client.send(request("PUT", "/a%20b", b"value")[:-1])
        until(lambda: (row := find(top(node)["clients"], address=address(client), state="sending"))
              and row["stalled_ms"] > 100, "the client is slow")
        client.send(b"e")
        assert client.response().status == 201
        slow = top(node)["slow_requests"]
        assert find(slow, key="a b", client=address(client), waited_for="client") and not find(slow, status=404)


def test_light_traffic_of_every_kind_is_counted_exactly(start):
    node = start("--cores", "2")
    with node.frames() as binary:
        for _ in range(3):
            node.call("PUT", "/k", "12345")
            binary.get(b"k")
            node.call("POST", "/v1/batch", json.dumps([{"op": "get", "key": "k"}] * 2))
            node.call("POST", "/v1/logs/orders", "tea")
            node.call("GET", "/v1/maps/listed")
    report = top(node)
    assert find(report["hot_keys"], map="default", key="k", reads=9, writes=3, written_bytes=15)
    assert find(report["maps"], log="orders", writes=3) and find(report["maps"], map="listed", reads=3)
    assert (report["requests"], len(report["hot_keys"])) == (18, 1)


def test_imports_are_counted_as_writes(start):
    node = start()
    Commands(node)("import", "--map", "bulk", input=b"key,value\na,12\nb,345\n")
    assert find(top(node)["maps"], map="bulk", writes=2, written_bytes=5)


def test_failed_operations_of_batches_and_refused_bodies_are_attributed(start):
    node = start()
    Commands(node)("map", "shop", "--quota", "1KiB")
    batch = json.dumps([{"op": "put", "map": "shop", "key": "k", "value": "v" * 5000}] * 3)
    assert [result["status"] for result in node.call("POST", "/v1/batch", batch).json()] == [507] * 3
    assert b'kvd_requests_total{route="batch",code="5xx"} 3\n' in node.call("GET", "/metrics").body
    with node.connect() as client:
        client.send(b"PUT /v1/maps/shop/huge HTTP/1.1\r\nHost: kvd\r\nContent-Length: 2000000000\r\n\r\n")
        assert client.response().status == 413
    failed = top(node)["failed_requests"]
    assert find(failed, route="batch", map="shop", status=507) and find(failed, map="shop", key="huge", status=413)


def test_the_largest_of_many_small_values_are_found_until_they_are_deleted(start):
    node = start("--cores", "1")
    sizes = {1234: 900, 7777: 800}
    puts = [{"op": "put", "key": f"k{number}", "value": "v" * sizes.get(number, 1)} for number in range(10_000)]
    assert node.call("POST", "/v1/batch", json.dumps(puts)).status == 200
    assert top(node)["scanning"]
    until(lambda: not top(node)["scanning"], "the scan ends")
    assert [row["key"] for row in top(node)["largest_keys"][:2]] == ["k1234", "k7777"]
    node.call("DELETE", "/k1234")
    node.call("PUT", "/large", "v" * 40_000)
    assert [row["bytes"] for row in top(node)["largest_keys"][:2]] == [40_000, 800]


def test_a_token_sees_only_its_maps(start, tmp_path):
    node = with_tokens(start, tmp_path, f"admin {'a' * 16}\nadmin {'s' * 16} shop")
    admin, shop = ({"Authorization": f"Bearer {letter * 16}"} for letter in "as")
    for path in "/v1/maps/shop/cart", "/v1/maps/private/salary", "/private", "/v1/logs/private":
        assert node.call("POST", path, "v", admin).status == 201
        assert node.call("POST", path, "v").status == 401
    everything, limited = top(node, **admin), top(node, **shop)
    for name in "hot_keys", "maps", "largest_keys", "failed_requests":
        assert find(everything[name], map="private") and [row["map"] for row in limited[name]] == ["shop"]
    assert "private" not in str(limited) and limited["clients"] == [] != everything["clients"]
    assert (everything["failed"], limited["failed"], limited["connections"]) == (4, 1, 0)
    assert node.call("POST", "/v1/log-level?level=debug", "", shop).status == 403


def test_keys_stay_text_and_the_live_view_fits_its_terminal(start):
    node, odd = start(), "\x1b[2J\n\u202e\x9b"
    for key in [odd] * 3 + ["é" * 5000] * 2 + [f"k{number}" for number in range(20)]:
        node.call("PUT", "/" + quote(key), "v")
    first, second, *_ = top(node)["hot_keys"]
    assert (first["key"], second["key"], second["truncated"]) == (odd, "é" * 100, True)
    terminal, other = pty.openpty()
    fcntl.ioctl(other, termios.TIOCSWINSZ, struct.pack("4H", 20, 90, 0, 0))
    with subprocess.Popen([BINARY, "top", "--node", node.url], stdout=other) as process, open(terminal, "rb") as screen:
        os.close(other)
        output = b""
        while output.count(b"\x1b[H") < 2:
            output += screen.read1()
        process.kill()
    lines = output.split(b"\x1b[H")[1].decode().split("\x1b[K\r\n")[:-1]
    assert len(lines) < 20 and all(len(line) < 90 and line.isprintable() for line in lines)
    assert lines[3].startswith(r"\u001b[2J\u000a\u202e\u009b ") and any(line.startswith("CLIENT") for line in lines)


def test_the_live_view_shows_errors_outlives_its_node_and_ends_with_q(io):
    def read_until(text):
        output = b""
        while text not in output:
            output += screen.read1()

    with nodes(io, 3) as ((first, second, _), _):
        assert second.call("PUT", "/key?w=9", "v").status == 503
        terminal, other = pty.openpty()
        with (subprocess.Popen([BINARY, "top", "failed", "--node", first.url], stdin=other, stdout=other) as process,
              open(terminal, "rb") as screen):
            try:
                read_until(b"Not applied: the write concern requires")
                first.process.kill()
                read_until(b"warning: no data from")
                os.write(terminal, b"q")
                assert process.wait(30) == 0
                assert termios.tcgetattr(other)[3] & termios.ECHO
            finally:
                process.kill()
                os.close(other)


@pytest.mark.parametrize("method, target", [
    ("GET", "/v1/top?limit=0"), ("GET", "/v1/top?limit=101"), ("POST", "/v1/log-level"),
    ("POST", "/v1/log-level?level=loud"), ("GET", "/v1/log-level?level=debug")])
def test_invalid_parameters_are_rejected(node, method, target):
    assert node.call(method, target).status == 400


def test_the_log_level_changes_for_open_connections_on_all_cores(start):
    node = start("--cores", "2")
    kvd, clients = Commands(node), [node.connect() for _ in range(8)]
    for phase, level in enumerate(["info", "debug", "info"]):
        assert kvd("log-level", level) == kvd("log-level") == level + "\n"
        for client in clients * 3:
            client.call("PUT", f"/phase{phase}", b"v")
    for client in clients:
        client.close()
    node.stop()
    assert [event["path"] for event in node.events_named("request") if event["method"] == "PUT"] == ["/phase1"] * 24
    assert [event["new"] for event in node.events_named("log level changed")] == ["debug", "info"]
