"""Reading logs by position, through a proxy, and with `kvd log`."""

import json
import socket
import subprocess
from contextlib import ExitStack

import pytest

from node import BINARY, Node, free_port, run_kvd, until


def test_a_dropped_position_is_not_found(node):
    assert node.call("PUT", "/v1/logs/short", json.dumps({"keep": {"messages": 3}}).encode()).status < 300
    assert node.call("POST", "/v1/logs/short?split=lines", b"".join(b"%d\n" % n for n in range(1, 11))).status == 201
    until(lambda: node.call("GET", "/v1/logs/short").json()["first"] == 8, "retention drops seven messages")
    assert [node.call("GET", f"/v1/logs/short/{n}").status for n in (2, 7, 11)] == [404] * 3
    assert [node.call("GET", f"/v1/logs/short/{n}").body for n in (8, 10)] == [b"8", b"10"]


@pytest.mark.parametrize("target", ["/v1/logs/news", "/v1/watch?map=flags"])
def test_streams_tell_nginx_not_to_buffer(node, target):
    with socket.create_connection(node.address, timeout=20) as client:
        client.sendall(f"GET {target} HTTP/1.1\r\nHost: kvd\r\nAccept: text/event-stream\r\n\r\n".encode())
        assert b"X-Accel-Buffering: no\r\n" in list(iter(client.makefile("rb").readline, b"\r\n"))


@pytest.mark.parametrize("count", [3, 10, 20])
def test_tail_begins_with_the_last_ten_messages(node, count):
    lines = [f"{number}\n" for number in range(count)]
    assert node.call("POST", f"/v1/logs/tail{count}?split=lines", "".join(lines).encode()).status == 201
    shown = run_kvd("log", "tail", f"tail{count}", "--once", "--node", f"127.0.0.1:{node.address[1]}")
    assert shown.stdout == "".join(lines[-10:])


def test_the_log_commands_outlast_a_restart_of_their_node(io):
    address = f"127.0.0.1:{free_port()}"
    with ExitStack() as stack:
        def start():
            node = Node("--http", address, io=io)
            stack.callback(node.stop)
            return node

        def command(name, **options):
            process = stack.enter_context(
                subprocess.Popen([BINARY, "log", name, "news", "--node", address], bufsize=0, **options))
            stack.callback(process.kill)
            return process

        first = start()
        append, tail = command("append", stdin=subprocess.PIPE), command("tail", stdout=subprocess.PIPE)
        append.stdin.write(b"one\n")
        assert tail.stdout.readline() == b"one\n"
        first.stop()
        append.stdin.write(b"two\nthree\n")
        append.stdin.close()
        start()
        assert append.wait(40) == 0
        assert b"three\n" in iter(tail.stdout.readline, b"")
