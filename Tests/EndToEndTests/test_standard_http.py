"""Byte ranges, stored encodings, Basic authentication, cache settings, and the statuses of handlers."""

import base64
import gzip
import json
import random
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from commands import with_tokens
from data_directories import kill, metric
from http1 import request
from maps import MODES, configure, settled_nodes
from node import Node, until


@pytest.fixture(scope="module", params=[1, 4])
def nodes(io: str, request: pytest.FixtureRequest) -> Iterator[list[Node]]:
    """Of four nodes, one has no copy of a key."""
    with settled_nodes(io, request.param, memory="128MiB") as started:
        yield started


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("size", [20, 40_000, 2_500_000])
def test_every_node_serves_ranges(nodes: list[Node], map_path: str, mode: str, size: int) -> None:
    configure(nodes[0], map_path, mode=mode)
    value, key = random.Random(size).randbytes(size), f"{map_path}/k"
    stored = nodes[0].call("PUT", f"{key}?ttl=1h&w={1 if mode == 'cache' else 'all'}", value, {"Content-Type": "a/b"})
    for node in nodes:
        for text, first, end in [("0-0", 0, 1), ("5-14", 5, 15), ("-3", size - 3, size), ("7-", 7, size),
                                 (f"{size - 1}-{10**30}", size - 1, size), (f"-{10**30}", 0, size)]:
            response = node.call("GET", key, None, {"Range": f"bytes={text}"})
            assert (response.status, response.header("content-range")) == (206, f"bytes {first}-{end - 1}/{size}")
            assert response.body == value[first:end] and response.header("kvd-ttl")
            assert (response.header("etag"), response.header("content-type")) == (stored.header("etag"), "a/b")
        for text in f"{size}-", "5-4", "-0", "-", "", "a-b", "1-2-3", f"{10**30}-":
            response = node.call("GET", key, None, {"Range": f"bytes={text}"})
            assert response.problem(416) and response.header("content-range") == f"bytes */{size}"
        assert node.call("GET", key).body == value


@pytest.mark.parametrize("query", ["", "?read=linearizable"])
def test_only_the_requested_bytes_are_relayed(nodes: list[Node], key: str, query: str) -> None:
    value = random.Random(1).randbytes(4 << 20)
    tag = nodes[0].call("PUT", f"{key}?w=all&ttl=1h", value, {"Content-Type": "a/b"}).header("etag")
    for node in nodes:
        for method, headers, status, body in [
                ("GET", {"Range": "bytes=3-1100002"}, 206, value[3:1_100_003]),
                ("GET", {"Range": "bytes=-5001"}, 206, value[-5001:]),
                ("GET", {"Range": "bytes=1-9", "If-Range": tag}, 206, value[1:10]), ("HEAD", {}, 200, b"")]:
            before = metric(node, "kvd_received_bytes_total")
            response = node.call(method, key + query, None, headers)
            assert metric(node, "kvd_received_bytes_total") - before < 2 << 20, (method, headers)
            assert (response.status, response.body) == (status, body) and response.header("kvd-ttl")
            assert (response.header("etag"), response.header("content-type")) == (tag, "a/b")
            assert response.header("content-range" if body else "content-length").endswith(str(len(value)))


def test_an_overlong_range_is_not_parsed(node: Node, key: str) -> None:
    node.call("PUT", key, "abc")
    node.call("GET", key, None, {"Range": f"bytes={'0' * 200}-1"}).problem(416)


def test_ranges_respect_conditions(nodes: list[Node], key: str) -> None:
    old, tag = (nodes[0].call("PUT", key, value).header("etag") for value in ("old", "abcdef"))
    assert nodes[0].call("POST", f"{key}?op=touch&ttl=1h&w=all", b"").status < 300
    for node in nodes:
        for headers, expected in [
                ({}, (206, b"bc")), ({"If-Range": tag}, (206, b"bc")), ({"If-Range": old}, (200, b"abcdef")),
                ({"If-Range": f"W/{tag}"}, (200, b"abcdef")), ({"If-None-Match": tag}, (304, b"")),
                ({"Range": "bytes=0-1,3-4"}, (200, b"abcdef")), ({"Range": "lines=1-2"}, (200, b"abcdef"))]:
            response = node.call("GET", key, None, {"Range": "bytes=1-2"} | headers)
            assert (response.status, response.body) == expected and response.header("etag") == tag, headers
        node.call("GET", key, None, {"Range": "bytes=1-2", "If-Match": old}).problem(412)
        node.call("GET", f"{key}-absent", None, {"Range": "bytes=1-2"}).problem(404)
        assert node.call("HEAD", key, None, {"Range": "bytes=1-2"}).header("content-length") == "6"
        assert "weak" in node.call("PUT", key, "x", {"If-Match": f"W/{tag}"}).problem(412)["detail"]


def test_pipelined_ranges_follow_the_writes_before_them(nodes: list[Node], key: str) -> None:
    for node in nodes:
        with node.connect() as client:
            client.send(b"".join(request("PUT", f"{key}-{n % 8}", b"x%d" % n)
                                 + request("GET", f"{key}-{n % 8}?read=linearizable", None, {"Range": "bytes=1-"})
                                 for n in range(64)))
            assert [client.response().body for _ in range(128)][1::2] == [b"%d" % n for n in range(64)]


@pytest.mark.parametrize("size", [10, 300_000])
def test_an_encoding_is_stored_and_prevents_edits(nodes: list[Node], key: str, size: int) -> None:
    value = gzip.compress(random.Random(size).randbytes(size))
    fields = {"Content-Type": "application/json", "Content-Encoding": "gzip"}
    assert nodes[0].call("PUT", f"{key}?w=all", value, fields).status == 201
    for node in nodes:
        for method, query, body in [("POST", "op=append", "1"), ("POST", "op=incr", ""), ("PUT", "at=/a", "1"),
                                    ("GET", "at=/a", None), ("DELETE", "at=/a", None)]:
            node.call(method, f"{key}?{query}", body).problem(409)
        for headers, expected in ({}, value), ({}, value), ({"Range": "bytes=0-1"}, value[:2]):
            response = node.call("GET", key, None, headers)
            assert response.body == expected and {name: response.header(name) for name in fields} == fields
        assert node.call("POST", f"{key}?op=touch&ttl=1h", b"").status < 300
    for target in f"{key}?op=append", "/v1/logs/encoded", "/v1/batch":
        nodes[0].call("POST", target, value, fields).problem(415)
    for encoding in "gzip;q=1", "x" * 300:
        nodes[0].call("PUT", key, value, {"Content-Encoding": encoding}).problem(400)
    nodes[0].call("PUT", f"{key}?w=all", "plain")
    assert nodes[-1].call("GET", key).header("content-encoding") is None


def test_cache_control_applies_to_values_but_not_to_errors(nodes: list[Node], map_path: str) -> None:
    tag = nodes[0].call("PUT", f"{map_path}/k?w=all", "value").header("etag")
    for setting in None, "max-age=60", "x" * 128, None:
        configure(nodes[0], map_path, **{"cache-control": setting})
        for node in nodes:
            for method, headers in [("GET", {}), ("GET", {}), ("HEAD", {}), ("GET", {"If-None-Match": tag}),
                                    ("GET", {"Range": "bytes=1-"})]:
                response = node.call(method, f"{map_path}/k", None, headers)
                assert response.header("cache-control") == (setting or "no-cache")
            assert node.call("GET", f"{map_path}/absent").header("cache-control") == "no-cache"
    for settings in {"cache-control": "a\r\nb: c"}, {"cache-control": "x" * 129}, {"cache-control": 1}, {"read": "x"}:
        nodes[0].call("PATCH", map_path, json.dumps(settings)).problem(400)
    nodes[0].call("PATCH", "/v1/maps/default", '{"read":"linearizable"}').problem(400)


def test_a_map_with_linearizable_reads_serves_nothing_stale(io: str, map_path: str, space: str) -> None:
    with settled_nodes(io, 3) as started:
        node, key = started[0], f"{map_path}/k"
        configure(node, map_path, read="linearizable")
        node.call("PUT", "/plain?w=all", "1")
        batch = json.dumps([{"op": "get", "map": space, "key": "k"}])
        for value in map(str, range(30)):
            node.call("PUT", key, value)
            assert {each.call("GET", key).body.decode() for each in started} == {value}
        kill(started[1:])
        until(lambda: node.call("GET", "/plain").header("kvd-stale") == "cut-off", "the node has no majority")
        for target in key, f"{key}?read=local", f"{key}?at=", map_path:
            node.call("GET", target).problem(503)
        assert node.call("POST", "/v1/batch", batch).json()[0]["status"] == 503
        with node.frames() as wire:
            assert wire.get(b"k", map_name=space.encode()).status == 503


def test_increments_report_the_time_to_live(nodes: list[Node], key: str) -> None:
    for node, status in zip(nodes * 2, [201] + [200] * (len(nodes) - 1) + [409] * len(nodes)):
        response = node.call("POST", f"{key}?op=incr&max={len(nodes)}&ttl=1m&renew=false", b"")
        assert response.status == status and 30_000 < int(response.header("kvd-ttl").removesuffix("ms")) <= 60_000
        assert status != 409 or "max" in response.problem(409)["detail"]
        assert node.call("POST", f"{key}-lasting?op=incr", b"").header("kvd-ttl") is None


@pytest.mark.parametrize("status", [403, 405, 421, 429, 503, 504])
def test_the_status_of_a_handler_reaches_the_sender(nodes: list[Node], map_path: str, status: int) -> None:
    nodes[0].call("GET", f"{map_path}?handle=order&wait=200ms")
    for number, node in enumerate(nodes):
        with node.connect() as sender:
            sender.send(request("POST", f"{map_path}/k?send=order", b"1", {"Idempotency-Key": f"{map_path}{number}"}))
            ticket = nodes[0].call("GET", f"{map_path}?handle=order&wait=10s").json()["ticket"]
            result = json.dumps({"status": status, "reply": "sold out"})
            assert nodes[0].call("POST", f"{map_path}?done={ticket}", result).status == 204
            response = sender.response()
        assert (response.status, response.json()["detail"]) == (status, "sold out")
        assert response.header("retry-after") is None
        assert response.header("kvd-handler") == (None if status == 403 else "true")


def test_basic_authentication_takes_the_token_as_password(start: Callable[..., Node], tmp_path: Path) -> None:
    reader, writer = "r" * 20, "w" * 20
    node = with_tokens(start, tmp_path, f"read {reader}\nwrite {writer}")
    for text, status in [(f"ada:{writer}", 201), (f"ada:{reader}", 403), (f":{writer}", 200), (f"{writer}:", 401),
                         (writer, 401), (f"ada:{writer}x", 401), ("", 401), (f"{'u' * 900}:{writer}", 200),
                         (f"{'u' * 900}:{reader}", 403)]:
        response = node.call("PUT", "/k", "1", {"Authorization": f"Basic {base64.b64encode(text.encode()).decode()}"})
        assert response.status == status, text
        assert "Basic" not in (response.header("www-authenticate") or "")
