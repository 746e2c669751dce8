"""What nodes offer to libraries: session keys, error codes, binary batches, keys in the query and upgrades."""

import io as streams
import os
import signal
import struct
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest

import frames
import pipelines
from http1 import request
from maps import call, configure, settled_nodes
from node import until

BINARY = "application/vnd.kvd.batch"


@pytest.fixture(scope="module")
def nodes(io):
    with settled_nodes(io, 3, memory="128MiB") as started:
        yield started


@pytest.fixture
def session():
    name = os.urandom(6).hex()
    return lambda sequence, floor: {"Idempotency-Key": f"kvd~{name}{sequence:08x}{floor:08x}"}


def encode(keys, values=()):
    parts = [*keys, *values]
    return struct.pack(f">I{len(parts)}I", len(keys), *map(len, parts)) + b"".join(parts)


def batch(client, query, keys, values=(), headers=None):
    """The statuses, codes, revisions and bodies of a binary batch."""
    headers = {"Content-Type": BINARY, **(headers or {})}
    response = client.call("POST", f"/v1/batch?{query}", encode(keys, values), headers)
    assert (response.status, response.header("content-type")) == (200, BINARY), response.body
    body, count = streams.BytesIO(response.body), len(keys)
    assert body.read(4) == struct.pack(">I", count)
    statuses = list(struct.unpack(f">{count}H", body.read(2 * count)))
    codes = list(body.read(2 * count)[count:])
    revisions = list(struct.iter_unpack(">IIQ", body.read(16 * count)))
    bodies = list(map(body.read, struct.unpack(f">{count}I", body.read(4 * count))))
    assert body.read() == b""
    return statuses, codes, revisions, bodies


def test_an_acknowledged_write_is_never_applied_again(nodes, key, session):
    for target, body, first in ((f"{key}?op=incr", b"", 1), (f"/v1/logs{key}", b"message", 3),
                                (f"/v1/logs{key}?split=lines", b"a\nb", 5)):
        results = [node.call("POST", target, body, session(first, first)) for node in nodes]
        assert {(each.status, each.body) for each in results} == {(201, results[0].body)}
        assert nodes[0].call("POST", target, body, session(first + 1, first + 1)).status < 300
        for node in nodes:
            assert node.call("POST", target, body, session(first, first)).problem(422)["code"] == "acknowledged"
    assert nodes[0].call("GET", f"{key}?read=linearizable").body == b"2"
    assert len(call(nodes[0], "GET", f"/v1/logs{key}")["messages"]) == 6


def test_a_duplicate_of_a_deletion_or_of_settings_changes_nothing(nodes, map_path):
    requests = [("DELETE", f"{map_path}?prefix=a", b""), ("PUT", map_path, b'{"ttl":"1s"}'), ("DELETE", map_path, b"")]
    for method, target, body in requests:
        headers = {"Idempotency-Key": map_path}
        assert nodes[0].call(method, target, body, headers).status == 200
        configure(nodes[0], map_path, ttl="1h")
        assert nodes[0].call("PUT", f"{map_path}/a", b"newer").status < 300
        for node in nodes:
            assert node.call(method, target, body, headers).status == 200
        assert nodes[1].call("GET", f"{map_path}/a?read=linearizable").body == b"newer"
        assert call(nodes[1], "GET", map_path)["settings"]["ttl"] == "1h"


@pytest.mark.extended
def test_a_deletion_that_was_paused_half_way_spares_later_writes(io):
    paths, headers = [f"/v1/maps/m/a{number}" for number in range(30_000)], {"Idempotency-Key": "once"}
    with settled_nodes(io, 3, memory="128MiB") as nodes, nodes[0].connect() as first:
        assert set(pipelines.put_all(nodes[1], paths, b"old")) == {201}
        first.send(request("DELETE", "/v1/maps/m?prefix=a", b"", headers))
        until(lambda: nodes[0].call("GET", paths[0]).status == 404, "the deletion begins", every=0)
        nodes[0].process.send_signal(signal.SIGSTOP)
        try:
            until(lambda: nodes[1].call("DELETE", "/v1/maps/m?prefix=a", b"", headers).status == 200,
                  "a retry has finished", 30)
            assert set(pipelines.put_all(nodes[1], paths, b"new")) == {201}
        finally:
            nodes[0].process.send_signal(signal.SIGCONT)
        first.response()
        assert call(nodes[1], "GET", "/v1/maps/m?count=true&read=linearizable")["count"] == len(paths)


@pytest.mark.extended
def test_a_deletion_with_a_key_removes_a_value_that_keeps_changing(nodes, map_path):
    with ThreadPoolExecutor(1) as pool:
        for attempt in range(5):
            path = f"{map_path}/a{attempt}"
            assert nodes[0].call("PUT", path, b"1000000000").status == 201
            writer = pool.submit(pipelines.statuses, nodes[1], [request("POST", f"{path}?op=incr")] * 5000, 10)
            assert nodes[2].call("DELETE", f"{map_path}?prefix=a", b"", {"Idempotency-Key": path}).status == 200
            writer.result()
            left = nodes[0].call("GET", f"{path}?read=linearizable")
            assert left.status == 404 or int(left.body) <= 5000


def test_the_results_of_a_busy_producer_are_not_data(start):
    node = start(memory="64MiB")
    call(node, "PUT", "/v1/logs/busy", '{"keep":{"messages":10}}')
    appends = [request("POST", "/v1/logs/busy?split=lines", b"a\nb", {"Idempotency-Key": f"key-{number}"})
               for number in range(20_000)]
    assert set(pipelines.statuses(node, appends + appends)) == {201}
    assert call(node, "GET", "/v1/logs/busy?from=-1")["messages"][0]["position"] == 40_000
    assert pipelines.metric(node, "kvd_log_live_bytes") < 500_000


def test_a_relayed_failure_keeps_its_code(nodes, key):
    lock = "PUT", f"{key}?ttl=1m", b"", {"If-None-Match": "*", "Idempotency-Key": key}
    assert nodes[0].call(*lock).status == 201
    assert nodes[0].call("PUT", key, b"other").status == 200
    for node in nodes:
        assert node.call(*lock).problem(412)["code"] == "lapsed"
        assert node.call("PUT", key, b"", {"If-None-Match": "*"}).problem(412)["code"] == "condition-failed"


@pytest.mark.parametrize("count", [0, 3, 3000])
@pytest.mark.parametrize("mode", ["replicated", "atomic"])
def test_binary_batches_keep_all_bytes(nodes, map_path, space, session, count, mode):
    configure(nodes[0], map_path, mode=mode)
    keys, values = [f"é/{n}".encode() for n in range(count)], [os.urandom(n % 300) for n in range(count)]
    put = f"op=put&map={space}&ttl=1h&type=image%2Fx-test", keys, values, session(1, 1)
    written = batch(nodes[0], *put)
    assert written[0] == [201] * count and batch(nodes[1], *put) == written
    assert batch(nodes[2], f"op=get&map={space}&read=committed", keys) == ([200] * count, *written[1:3], values)
    for key in keys[-1:]:
        stored = nodes[0].call("GET", f"{map_path}/{quote(key)}")
        assert stored.header("content-type") == "image/x-test" and stored.header("kvd-ttl")
    deleted = batch(nodes[1], f"op=delete&map={space}", [b"", b"\xff", b"none", *keys])[0]
    assert deleted == [400, 400, 404] + [204] * count


def test_a_malformed_binary_batch_changes_nothing(nodes, map_path, space):
    good = encode([b"k"], [b"v"])
    cases = [("op=put", body) for body in (b"", good[:-1], good + b"x", b"\xff" * 12)]
    cases += [(query, good) for query in ("w=1", "op=incr", "op=put&ttl=0", "op=put&atomic=true", "op=put&type=%00")]
    for query, body in cases:
        nodes[0].call("POST", f"/v1/batch?map={space}&{query}", body, {"Content-Type": BINARY}).problem(400)
    assert call(nodes[0], "GET", f"{map_path}?read=committed")["keys"] == []


@pytest.mark.parametrize("size", [1, 100_000])
def test_a_key_in_the_query_is_not_normalized(nodes, map_path, size):
    key = "../a//b%2F &+é"
    target = f"{map_path}/_?key={quote(key, safe='')}"
    assert nodes[0].call("PUT", f"{target}&w=all", b"v" * size).status == 201
    assert nodes[1].call("GET", target).body == b"v" * size
    assert nodes[2].call("GET", f"{map_path}/{quote(key, safe='')}").body == b"v" * size
    nodes[0].call("GET", f"{map_path}/_").problem(404)
    for wrong in "other?key=a", "_?key=", "_?key=%ff", "_?key=a&key=b":
        nodes[0].call("PUT", f"{map_path}/{wrong}", b"").problem(400)


def test_only_clients_can_upgrade_to_frames(nodes, key):
    def upgrade():
        wire = frames.FrameConnection(nodes[0].address, greet=False)
        wire.send(request("GET", "/v1/frames", headers={"Connection": "Upgrade", "Upgrade": "kvd"}))
        assert wire.socket.recv(1000).startswith(b"HTTP/1.1 101 ")
        return wire

    nodes[0].call("GET", "/v1/frames").problem(400)
    with upgrade() as client, upgrade() as peer:
        client.greet()
        assert client.put(key[1:].encode(), b"v").status == 201
        peer.send(frames.hello(peer.sender, client.cluster, client.node, role=2))
        assert "role" in peer.closed().sentence
    assert nodes[0].call("GET", key).body == b"v"


@pytest.mark.extended
def test_one_client_cannot_use_up_the_memory_for_results(io, session):
    keys = [b"%d" % n for n in range(5000)]
    with settled_nodes(io, 3, "--cores", "1", memory="32MiB") as nodes, nodes[0].connect() as busy:
        def is_refused():
            return set(batch(busy, "op=put", keys, keys, {"Idempotency-Key": os.urandom(100).hex()})[1]) == {4}

        until(is_refused, "the busy client is refused", 25, every=0)
        for n in range(1, 100):
            for headers in {"Idempotency-Key": f"quiet-{n}"}, session(n, n):
                assert nodes[n % 3].call("POST", f"/{n}?op=incr", b"", headers).status == 200
        assert len(nodes[0].events_named("no memory for more idempotency keys")) == 1


@pytest.mark.extended
@pytest.mark.parametrize("query, prefix, condition", [
    pytest.param("", "kvd~", {}, id="a new session each"),
    pytest.param("?ttl=1ms&wait=5ms&timeout=1ms", "lock", {"If-None-Match": "*"}, id="locks")])
def test_single_writes_cannot_use_up_the_memory_for_results(start, session, query, prefix, condition):
    node = start("--cores", "1", memory="32MiB")
    with node.connect() as busy:
        def is_refused(count=200):
            keys = [f"{prefix}{os.urandom(6).hex()}{1:08x}{1:08x}" for _ in range(count)]
            busy.send(b"".join(request("PUT", f"/busy-{n}{query}", b"v", {"Idempotency-Key": key, **condition})
                               for n, key in enumerate(keys)))
            return {busy.response().status for _ in keys} == {503}

        until(is_refused, "the busy client is refused", 25, every=0)
        for n in range(1, 100):
            is_refused(5)
            for headers in {"Idempotency-Key": f"quiet-{n}"}, session(n, n):
                assert node.call("POST", f"/{n}?op=append", b"v", headers).status < 300


@pytest.mark.extended
def test_sessions_that_never_acknowledge_cannot_use_up_the_memory_for_results(start, session):
    node, keys = start("--cores", "1", memory="32MiB"), [b"%d" % n for n in range(1000)]

    def is_refused():
        first_key = f"kvd~{os.urandom(6).hex()}{1:08x}{1:08x}"
        return 4 in batch(node, "op=put", keys, keys, {"Idempotency-Key": first_key})[1]

    until(is_refused, "the short-lived clients are refused", 25, every=0)
    for n in range(1, 100):
        is_refused()
        for headers in {"Idempotency-Key": f"quiet-{n}"}, session(n, n):
            assert node.call("POST", f"/{n}?op=incr", b"", headers).status == 200
