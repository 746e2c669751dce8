"""The Python library under faults, and with threads, tasks and forks."""

import asyncio
import itertools
import os
import re
import signal
import ssl
import struct
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvd
from certificates import Authority
from kvd._blocking import Emit
from kvd._http import Parser
from node import Node, free_port, own_cluster, until
from python_client import Proxy, address, background, no_late_retries, three_nodes

TOKEN = "0123456789abcdef0123"


@pytest.fixture
def proxy(node):
    with Proxy(node) as proxy:
        yield proxy


def replace_once(pattern, replacement):
    """For a proxy: replaces the first chunk that contains `pattern`."""
    replacements = [replacement]
    return lambda data: replacements.pop() if pattern in data and replacements else data


def last_read(proxy):
    return [data for data in proxy.requests if data.startswith(b"GET /v1/maps")][-1]


def response(status, body):
    return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


@pytest.mark.parametrize("size", [1, 2, 7, 1000])
def test_responses_are_parsed_however_they_are_split(size):
    data = (b'HTTP/1.1 200 OK\r\ncontent-length:4\r\netag: W/"1-2-3"\r\n\r\n\r\n\r\n'
            b'HTTP/1.1 200 OK\r\nContent-Length: 1\r\nETag: "4-5-6"\r\nDate: today\r\n\r\nx'
            b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n"
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\n\r\n\r\na\r\n0123456789\r\n0\r\nT: v\r\n\r\n"
            b"HTTP/1.1 201 Created\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
    parser = Parser()
    responses = [each for start in range(0, len(data), size) for each in parser.feed(data[start:start + size])]
    assert [(each.status, each.tag, each.body) for each in responses] == [
        (200, "1-2-3", b"\r\n\r\n"), (200, "4-5-6", b"x"), (304, "", b""), (200, "", b"\r\n0123456789"),
        (201, "", b"")]
    assert parser.is_closing


@pytest.mark.parametrize("fault", [None, response(502, b"Bad Gateway"), b"garbage\r\n"], ids=["lost", "502", "garbage"])
def test_a_write_whose_response_is_lost_is_applied_once(connect, proxy, space, fault):
    kv = connect(proxy.address)
    values = kv.map(space)
    for call, result in [(lambda: values.increment("n"), 1), (lambda: kv.log(space).append("a"), 1),
                         (lambda: bool(values.set("k", 1, condition="absent")), True),
                         (lambda: values.delete_many(["k"]), 1), (lambda: values.take("n"), 1)]:
        once = [fault]
        proxy.on_response = lambda data: once.pop() if once and re.search(rb"ETag|kvd.batch", data) else data
        assert call() == result
    assert kv.log(space).append("b") == 2


def test_errors_tell_not_applied_from_unknown(connect, proxy, space):
    with pytest.raises(kvd.UnavailableError, match="127.0.0.1"):
        connect(f"127.0.0.1:{free_port()}", timeout=0.2).map(space).set("k", 1)
    values = connect(proxy.address).map(space)
    values.get("k")
    with no_late_retries(), pytest.raises(kvd.UnavailableError, match="write concern"):
        values.set("k", 1, concern=2, timeout=0.6)
    proxy.on_response = lambda data: b"" if b"ETag" in data else data
    with pytest.raises(kvd.UnknownOutcomeError):
        values.set("k", 1, timeout=0.6)
    with pytest.raises(kvd.UnavailableError):
        values.get("k", timeout=0.1)
    proxy.restore()
    assert values.get("missing") is None and values.get("k") == 1


def test_a_refusal_after_a_lost_response_is_no_proof(connect, proxy, space):
    faults = [response(507, b"full").replace(b"\r\n", b"\r\nContent-Type: application/problem+json\r\n", 1), None]
    proxy.on_response = lambda data: faults.pop() if b"ETag" in data else data
    with pytest.raises(kvd.UnknownOutcomeError):
        connect(proxy.address).map(space).set("k", 1)


def batch_response(*results):
    """A binary batch with these statuses, revisions and values."""
    statuses, revisions, values = zip(*results)
    body = b"".join([struct.pack(f">I{len(results)}H", len(results), *statuses), b"\1" * len(results),
                     bytes(len(results)), *(struct.pack(">IIQ", *each) for each in revisions),
                     struct.pack(f">{len(results)}I", *map(len, values)), *values])
    return response(200, body).replace(b"\r\n", b"\r\nContent-Type: application/vnd.kvd.batch\r\n", 1)


@pytest.mark.parametrize("idempotent, counts, keys", [(True, [2, 2], 1), (False, [2, 1], 0)])
def test_a_bulk_write_that_was_applied_in_part_is_completed(connect, proxy, space, idempotent, counts, keys):
    proxy.on_response = replace_once(b"kvd.batch", batch_response((201, (1, 1, 1), b""), (503, (0, 0, 0), b"Busy")))
    connect(proxy.address, idempotent=idempotent).map(space).set_many({"a": 1, "b": 2})
    batches = [data.partition(b"\r\n\r\n")[2] for data in proxy.requests if data.startswith(b"POST")]
    assert [int.from_bytes(body[:4], "big") for body in batches] == counts
    assert len(set(re.findall(rb"Idempotency-Key: \S+", b"".join(proxy.requests)))) == keys


def test_a_client_reads_its_writes_on_a_node_that_lags(connect, proxy, space):
    values = connect(proxy.address).map(space)
    old, new = values.set("k", "old"), values.set("k", "new")
    with pytest.raises(kvd.RefusedError):
        values.get_at("k", "not a pointer")
    assert values.get("k") == "new" and f"min-revision={new}".encode() in last_read(proxy)
    for lagging in (200, old, b"0"), (404, (0, 0, 0), b""):
        proxy.on_response = replace_once(b"kvd.batch", batch_response(lagging))
        assert values.get_many(["k"]) == {"k": "new"}
    values.delete("k")
    proxy.on_response = replace_once(b"kvd.batch", batch_response((200, new, b"0")))
    assert values.get_many(["k"]) == {}


def test_concurrent_tasks_share_requests_and_survive_cancellations(proxy, space):
    async def main():
        async with kvd.AsyncClient(proxy.address) as kv:
            values = kv.map(space)
            await values.set_many({str(number): number for number in range(300)})
            proxy.requests.clear()
            assert await asyncio.gather(*(values.get(str(number)) for number in range(300))) == list(range(300))
            assert len(proxy.requests) < 30
            for turns in range(1, 5):
                tasks = [asyncio.create_task(values.get(str(number))) for number in range(100)]
                for _ in range(turns):
                    await asyncio.sleep(0)
                for task in tasks[::2]:
                    task.cancel()
                assert await values.get("299") == 299
                assert await asyncio.gather(*tasks[1::2]) == list(range(1, 100, 2))

    asyncio.run(main())


def test_calls_that_wait_delay_no_others(node, space):
    async def main():
        async with kvd.AsyncClient(address(node)) as kv:
            values, may_reply = kv.map(space), asyncio.Event()

            async def handler(request):
                await may_reply.wait()
                return await values.increment("served")

            worker = asyncio.create_task(values.handle("t", handler))
            # More than the connections that one lane may use.
            sends = asyncio.gather(*(values.send(str(number), "t") for number in range(80)))
            assert await values.increment("n") == await values.get("n") == 1
            may_reply.set()
            assert sorted(await sends) == list(range(1, 81))
            worker.cancel()

    asyncio.run(main())


def test_a_client_learns_that_a_map_is_checked_and_stops_pipelining_its_writes(node, proxy, space):
    async def main():
        async with kvd.AsyncClient(address(node)) as worker, kvd.AsyncClient(proxy.address) as kv:
            values, may_finish = kv.map(space), asyncio.Event()

            async def checker(write):
                await (may_finish.wait() if write.key == "slow" else asyncio.sleep(0.15 * (write.key == "first")))

            await worker.map(space).configure(mode="checked")
            checking = asyncio.create_task(worker.map(space).check(checker))
            await values.set("first", 1)
            writes = [asyncio.create_task(values.set(key, 1)) for key in ("a", "slow", "b")]
            await writes[2]
            may_finish.set()
            await asyncio.gather(*writes)
            checking.cancel()

    asyncio.run(main())
    assert max(chunk.count(b"PUT ") for chunk in proxy.requests) == 1


def test_an_asyncio_client_outlives_its_event_loop(node, space):
    values, descriptors = kvd.AsyncClient(address(node)).map(space), len(os.listdir("/proc/self/fd"))
    assert [asyncio.run(values.increment("n")) for _ in range(20)] == list(range(1, 21))
    assert len(os.listdir("/proc/self/fd")) <= descriptors


def test_threads_share_requests_and_get_their_own_results(proxy, space):
    def count(number):
        assert [values.increment(str(number), number) for _ in range(20)] == [number * n for n in range(1, 21)]

    with kvd.Client(proxy.address) as kv, ThreadPoolExecutor(32) as pool:
        values = kv.map(space)
        list(pool.map(count, range(32)))
    assert max(chunk.count(b"POST ") for chunk in proxy.requests) > 1


def test_another_thread_can_close_an_iterator(proxy, space):
    with kvd.Client(proxy.address) as kv:
        for stream, request in (kv.log(space).messages(), b"wait="), (kv.map(space).changes(), b"/v1/watch"):
            waiting = background(list, stream)
            until(lambda: any(request in chunk for chunk in proxy.requests), "the iterator waits")
            stream.close()
            assert waiting.result(2) == []


def test_an_iterator_ends_while_another_thread_is_still_closing_it(proxy):
    is_waiting = threading.Event()

    def items():
        try:
            yield Emit(1)
        finally:
            is_waiting.set()
            reader.exception(10)

    with kvd.Client(proxy.address) as kv:
        stream = kv._runtime.iterate(items())
        assert next(stream) == 1
        reader = background(lambda: is_waiting.wait(10) and list(stream))
        stream.close()
        assert reader.result() == []


def test_a_client_stays_with_its_cluster(connect, start):
    name = own_cluster()
    first, namesake = (start("--cluster", name, "--discovery", "off", "--cores", "1") for _ in range(2))
    stranger = start("--cores", "1")
    with Proxy(first) as proxy:
        following, pinned = connect(proxy.address).map("m"), connect(proxy.address, follow_new_cluster=False).map("m")
        following.set("k", 1)
        assert pinned.get("k") == 1
        for target, values in (stranger, following), (namesake, pinned):
            proxy.target = target.address
            proxy.disconnect()
            with pytest.raises(kvd.UnavailableError, match="another cluster"):
                values.get("k", timeout=0.5)
        assert following.get("k") is following.get("k") is None and b"min-revision" not in last_read(proxy)


def test_a_lock_is_not_held_in_a_new_cluster(connect, start):
    name, losses = own_cluster(), []
    first, namesake = (start("--cluster", name, "--discovery", "off", "--cores", "1") for _ in range(2))
    with Proxy(first) as proxy:
        locks = connect(proxy.address).map("locks")
        lock = locks.lock("door", ttl=600, on_lost=lambda: losses.append("door"))
        assert lock.acquire() and lock.is_held
        proxy.target = namesake.address
        proxy.disconnect()
        assert locks.get("door") is None and not lock.is_held
        until(lambda: losses, "the loss is reported")


def test_tokens_and_tls(connect, start, tmp_path):
    authority = Authority(tmp_path)
    (tmp_path / "tokens").write_text(f"write {TOKEN} shop-\n")
    (tmp_path / "key").write_text(TOKEN * 2)
    node = start("--token-file", str(tmp_path / "tokens"), "--cluster-key-file", str(tmp_path / "key"), "--cores", "1",
                 *authority.issue().options)
    url = f"https://localhost:{node.address[1]}"
    values = connect(url, token=TOKEN, tls=authority.context()).map("shop-a", kvd.BYTES)
    with values.replica() as replica:
        values.set("k", data := os.urandom(1 << 20))
        assert values.get("k") == data
        until(lambda: replica.get("k") == data, "the replica has the value")
    for token, status in (None, 401), (TOKEN, 403):
        with pytest.raises(kvd.RefusedError) as caught:
            connect(url, token=token, tls=authority.context()).map("other").get("k")
        assert caught.value.status == status
    for options, cause in [({}, "TLS"), ({"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}, "certificate"),
                           ({"tls": authority.context(), "server_name": "other"}, "mismatch")]:
        with pytest.raises(kvd.UnavailableError, match=cause):
            connect(address(node), token=TOKEN, timeout=0.5, **options).map("shop-a").get("k")


@pytest.mark.extended
def test_large_values_and_full_memory(connect, start):
    values = connect(address(start("--cores", "1", memory="192MiB")), timeout=60).map("m", kvd.BYTES)
    data = os.urandom(32 << 20)
    values.set_many({"large": data, "small": b""})
    assert values.get_many(["large", "small"]) == dict(values.items()) == {"large": data, "small": b""}
    with values.replica() as replica:
        assert replica["large"] == data
    with pytest.raises(kvd.RefusedError) as caught:
        values.set("too large", data * 3)
    assert caught.value.status == 413
    with pytest.raises(kvd.RefusedError) as caught:
        for number in range(10):
            values.set(str(number), data)
    assert caught.value.status == 507 and values.get("large") == data and values.delete("large")


def count_during(values, fault):
    """Eight threads count and read their own writes while `fault` runs. No call may fail."""
    is_over = threading.Event()

    def count(key):
        total = 0
        while not is_over.is_set() or total < 20:
            total += 1
            assert values.increment(key) == values.get(key) == values.get_many([key])[key] == total

    threads = [background(count, f"n{number}") for number in range(8)]
    try:
        until(lambda: (values.get("n7") or 0) > 5, "the threads count")
        fault()
        before = values.increment("probe"), values.get("n0", read="linearizable")
        until(lambda: values.get("n0") > before[1] + 20 or threads[0].done(), "the threads continue", 30)
    finally:
        is_over.set()
    for thread in threads:
        thread.result(30)


@pytest.mark.extended
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "paused"])
def test_a_client_with_one_address_moves_to_other_members(connect, number):
    with three_nodes() as nodes:
        count_during(connect(address(nodes[0])).map("m"), lambda: nodes[0].send_signal(number))


@pytest.mark.extended
@pytest.mark.parametrize("mode", ["http", "tcp"])
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "paused"])
def test_a_client_works_through_a_load_balancer(connect, tmp_path, mode, number):
    with three_nodes() as nodes:
        port = free_port()
        (tmp_path / "haproxy.cfg").write_text(
            f"global\n  maxconn 200\nlisten kvd\n  bind 127.0.0.1:{port}\n  mode {mode}\n  balance roundrobin\n"
            "  timeout connect 2s\n  timeout client 30s\n  timeout server 30s\n  option redispatch 1\n"
            "  option httpchk /readyz\n"
            + "".join(f"  server s{index} {address(node)} check inter 1s\n" for index, node in enumerate(nodes)))
        with subprocess.Popen(["haproxy", "-db", "-f", tmp_path / "haproxy.cfg"]) as haproxy:
            try:
                values = connect(f"127.0.0.1:{port}", discover=False).map("m")
                with values.replica() as replica:
                    count_during(values, lambda: nodes[0].send_signal(number))
                    until(lambda: replica == dict(values.items()), "the replica catches up", 40)
            finally:
                haproxy.kill()


@pytest.mark.extended
def test_a_cache_is_read_on_every_node_and_after_a_failure(connect):
    with three_nodes() as nodes, Proxy(nodes[0]) as proxy:
        values = connect(proxy.address, discover=False).map("cache")
        values.configure(mode="cache")
        wanted = {str(number): number for number in range(30)}
        values.set_many(wanted)
        for node in nodes:
            proxy.target = node.address
            proxy.disconnect()
            assert {key: values.get(key) for key in wanted} == values.get_many(wanted) == wanted
        nodes[0].process.kill()
        until(lambda: 0 < sum(values.get(key) is not None for key in wanted) == len(values.get_many(wanted)) < 30,
              "the values of the dead node are gone")


@pytest.mark.extended
def test_a_client_waits_for_a_node_that_is_starting(connect):
    port = free_port()
    pending = background(connect(f"localhost:{port}").map("m").increment, "n")
    node = Node("--http", f"127.0.0.1:{port}", "--cores", "1", is_ready=False)
    try:
        assert pending.result(20) == 1
    finally:
        node.stop()


@pytest.mark.extended
def test_requests_and_replicas_leave_a_node_that_is_paused(connect):
    with three_nodes() as nodes:
        # Each has a client of its own, so that no other call detects the failure for it.
        sender, watcher, other = (connect(address(node)).map("m") for node in (nodes[0], nodes[0], nodes[1]))
        key = next(key for key in map(str, range(100))
                   if nodes[1].call("GET", f"/v1/ring?map=m&key={key}").json()["http"] == address(nodes[1]))
        background(other.handle, "t", lambda request: setattr(request, "value", request.body), concurrency=1)
        replica = watcher.replica()
        sender.send(key, "t", 1)
        nodes[0].send_signal(signal.SIGSTOP)
        # Both times are shorter than the silence that is permitted to a request or a stream.
        sender.send(key, "t", 2, timeout=11)
        until(lambda: replica.get(key) == 2, "the replica moves to another node", 8)


@pytest.mark.extended
def test_a_slow_handler_is_not_taken_for_a_failed_node(connect, node, proxy, space):
    def handler(request):
        until(lambda: any(b"/health" in chunk for chunk in proxy.requests), "the sender probes the node")
        return "done"

    with kvd.Client(address(node)) as worker:
        background(worker.map(space).handle, "t", handler, concurrency=1)
        until(lambda: node.call("POST", f"/v1/maps/{space}/k?send=t&answer=ack").status == 202, "the worker is known")
        assert connect(proxy.address).map(space).send("k", "t") == "done"
    assert sum(b"send=t" in chunk for chunk in proxy.requests) == 1


@pytest.mark.extended
def test_the_timeout_of_a_lock_also_applies_to_a_silent_node(connect, proxy, space):
    proxy.on_request = lambda data: b""
    attempt = background(connect(proxy.address, timeout=600).map(space).lock("door").acquire, timeout=0.1)
    assert isinstance(attempt.exception(20), kvd.UnavailableError)


def test_a_call_outlasts_a_load_balancer_that_keeps_choosing_a_silent_node(connect, proxy, space):
    values, attempts = connect(proxy.address, discover=False).map(space), itertools.count(1)
    values.set("counter", 1)
    proxy.on_request = lambda data: b"" if b"counter" in data and next(attempts) <= 5 else data
    assert values.increment("counter") == 2


def test_an_unanswered_read_with_touch_has_an_unknown_outcome(connect, proxy, space):
    values = connect(proxy.address, discover=False).map(space)
    values.set("session", 1)
    proxy.on_response = lambda data: b""
    with pytest.raises(kvd.UnknownOutcomeError):
        values.get("session", touch=60, timeout=0.5)
