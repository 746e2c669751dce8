"""The Python library together with features of the language and its runtime."""

import asyncio
import enum
import inspect
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import AsyncGenerator, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvd
import kvd.testing
from kvd._clock import uptime
from node import BINARY, ROOT, lasts, until
from python_client import Proxy, address, background


@pytest.fixture
def kv(node):
    with kvd.Client(address(node)) as kv:
        yield kv


def test_a_member_of_a_string_enum_stands_for_its_value(kv, space):
    Name = enum.Enum("Name", {"MAP": space, "KEY": "key"}, type=str)
    values = kv.map(Name.MAP, kvd.TEXT)
    values.set_many({Name.KEY: Name.KEY})
    assert values.get(Name.KEY) == kv.map(space, kvd.TEXT).get("key") == "key"


def test_a_blocking_client_accepts_no_write_that_its_checker_has_not_seen(kv, space):
    async def reject(write):
        raise kvd.RefusedError(403, "no")

    values = kv.map(space)
    values.configure(mode="checked")
    background(values.check, reject, concurrency=1)
    with pytest.raises(kvd.RefusedError, match="AsyncClient"):
        values.set("k", 1)


def test_async_with_closes_a_replica(node, space):
    async def main():
        async with kvd.AsyncClient(address(node)) as kv:
            async with await kv.map(space).replica() as replica:
                assert not replica.is_stale
            assert replica.is_stale

    asyncio.run(main())


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_asyncio_connects_while_the_default_executor_is_busy(node, space, host):
    async def main():
        loop, done = asyncio.get_running_loop(), threading.Event()
        loop.set_default_executor(ThreadPoolExecutor(1))
        loop.run_in_executor(None, done.wait)
        try:
            async with kvd.AsyncClient(f"{host}:{node.address[1]}") as kv:
                return await kv.map(space).increment("n")
        finally:
            done.set()

    assert asyncio.run(main()) == 1


def test_a_client_connects_when_no_thread_can_be_started(node, space, monkeypatch):
    """As in an atexit function with Python 3.12."""
    def refuse(thread):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    with monkeypatch.context() as patch, kvd.Client(f"localhost:{node.address[1]}") as kv:
        patch.setattr(threading.Thread, "start", refuse)
        assert kv.map(space).increment("n") == 1


def test_calls_share_a_name_lookup_that_hangs(node, space, monkeypatch):
    def hang(*args, **kwargs):
        lookups.append(args)
        resumed.wait()
        return resolve(*args, **kwargs)

    lookups, resumed, resolve = [], threading.Event(), socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", hang)
    with kvd.Client(f"localhost:{node.address[1]}") as kv:
        try:
            for _ in range(3):
                with pytest.raises(kvd.UnavailableError):
                    kv.map(space).get("k", timeout=0.02)
            assert len(lookups) <= 1
        finally:
            resumed.set()
        assert kv.map(space).get("k") is None


def test_small_calls_do_not_set_the_timeout_of_their_socket(kv, space, monkeypatch):
    """Each time costs a system call."""
    def settimeout(sock, seconds):
        timeouts.append(seconds)
        original(sock, seconds)

    timeouts, original = [], socket.socket.settimeout
    monkeypatch.setattr(socket.socket, "settimeout", settimeout)
    for length in range(200):
        kv.map(space).set("k", "x" * length)
    assert len(timeouts) < 100


def test_asyncio_connects_although_other_tasks_block_the_loop(node, space, monkeypatch):
    """Connecting takes several iterations of the loop. Together they exceed its timeout."""
    async def block():
        while True:
            lasts(0.02)
            await asyncio.sleep(0)

    async def main():
        async with kvd.AsyncClient(address(node)) as kv:
            blocker = asyncio.create_task(block())
            assert await kv.map(space).increment("n") == 1
            blocker.cancel()

    monkeypatch.setattr("kvd._cluster.Address.connect_timeout", 0.03)
    asyncio.run(main())


def test_a_cancelled_future_in_a_callback_does_not_stop_a_replica(node, space):
    async def main():
        seen = asyncio.Queue()

        async def on_change(change):
            seen.put_nowait(change.key)
            future = asyncio.get_running_loop().create_future()
            future.cancel()
            await future

        async with kvd.AsyncClient(address(node)) as kv, await kv.map(space).replica(on_change=on_change):
            for key in "ab":
                await kv.map(space).set(key, 1)
                assert await asyncio.wait_for(seen.get(), 10) == key

    asyncio.run(main())


@pytest.mark.parametrize("step", ["acquire", "release"])
def test_a_cancelled_task_leaves_no_lock_behind(node, space, step):
    def on_request(data):
        if not sent.is_set() and data.startswith(b"PUT " if step == "acquire" else b"DELETE "):
            sent.set()
            if step == "release":
                return b""
            proxy.on_response = lambda _: proxy.restore() or b""
        return data

    async def hold(lock):
        async with lock:
            pass

    async def main():
        async with kvd.AsyncClient(proxy.address) as kv:
            locks = kv.map(space)
            task = asyncio.create_task(hold(locks.lock("door", ttl=600)))
            await asyncio.to_thread(until, lambda: sent.is_set() and is_taken(), "the step has started")
            task.cancel()
            await asyncio.to_thread(until, lambda: not is_taken(), "the lock is free")

    def is_taken():
        return node.call("GET", f"/v1/maps/{space}/door").status == 200

    sent = threading.Event()
    with Proxy(node) as proxy:
        proxy.on_request = on_request
        asyncio.run(main())


def test_the_loss_of_a_lock_does_not_hide_a_cancellation(kv, node, space):
    async def main():
        async with kvd.AsyncClient(address(node)) as kv, kv.map(space).lock("door"):
            await kv.map(space).delete("door")
            raise asyncio.CancelledError

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    with pytest.raises(KeyboardInterrupt), kv.map(space).lock("door"):
        kv.map(space).delete("door")
        raise KeyboardInterrupt


def test_a_lock_is_freed_if_the_start_of_its_renewal_is_interrupted(kv, space, monkeypatch):
    """Starting a thread waits, so that is where a signal or a timeout of gevent is likely to strike."""
    def start(thread):
        monkeypatch.undo()
        thread.start()
        raise KeyboardInterrupt

    locks = kv.map(space)
    assert not locks.contains("door")
    monkeypatch.setattr(threading.Thread, "start", start)
    with pytest.raises(KeyboardInterrupt):
        locks.lock("door", ttl=600).acquire()
    until(lambda: not locks.contains("door"), "the lock is free")


def test_signatures_show_the_results_of_the_public_methods():
    for kind, iterator in (kvd.Map, Iterator[str]), (kvd.AsyncMap, AsyncGenerator[str, None]):
        assert inspect.signature(kind.set).return_annotation is kvd.Revision
        assert list(inspect.signature(kind.set).parameters)[:4] == ["self", "key", "value", "ttl"]
        assert inspect.signature(kind.keys).return_annotation == iterator
        assert inspect.iscoroutinefunction(kind.get) == (kind is kvd.AsyncMap) and kind.get.__doc__


def test_test_servers_are_private_and_stop(monkeypatch, tmp_path):
    monkeypatch.setenv("KVD_BINARY", str(BINARY))
    monkeypatch.setenv("KVD_DATA_DIR", str(tmp_path))
    with kvd.testing.Server() as first, kvd.testing.Server() as second:
        with first.client() as one, second.client() as other:
            assert one.map().increment("n") == other.map().increment("n") == 1
    assert not os.listdir(tmp_path)
    with pytest.raises(kvd.UnavailableError):
        first.client(timeout=0.1).map().get("n")
    with pytest.raises(RuntimeError, match="--wrong"):
        kvd.testing.Server(options=["--wrong"])
    with pytest.raises(FileNotFoundError, match="KVD_BINARY"):
        kvd.testing.Server(tmp_path / "none")


@pytest.mark.parametrize("name", ["SIGTERM", "SIGKILL"])
def test_a_test_server_ends_with_a_program_that_is_killed(name):
    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    program = "import kvd.testing, sys; print((s := kvd.testing.Server(sys.argv[1])).address, flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", program, BINARY], cwd=ROOT / "Clients/python/src", text=True,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as process:
        try:
            port = int(process.stdout.readline().rpartition(":")[2])
            assert is_listening()
            process.send_signal(signal.Signals[name])
            until(lambda: not is_listening(), "the node ends", 5)
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def test_calls_and_connections_are_reported(connect, node, space):
    events, calls = [], []
    with Proxy(node) as proxy:
        kv = connect(proxy.address, on_event=events.append, on_call=lambda call: calls.append(call) or 1 / 0)
        kv.map(space).set("k", 1)
        assert kv.metrics() == kvd.Metrics(requests=1, retries=0, connections=1)
        proxy.on_response = lambda data: proxy.restore()
        with pytest.raises(kvd.ConditionFailedError):
            kv.map(space).set("k", 1, condition="absent")
        assert [(each.operation, each.outcome) for each in calls] == [("set", "done"), ("set", "refused")]
        until(lambda: len(events) == 3, "the client has reported the new connection")
        assert [(each.kind, each.address) for each in events] == [
            (kind, proxy.address) for kind in ("connect", "disconnect", "connect")]
        assert kv.metrics().retries == 1


@pytest.mark.parametrize("by_handler", [False, True])
def test_closing_a_client_finishes_the_requests_that_it_is_serving(connect, kv, node, space, by_handler):
    def handler(request):
        started.set()
        if by_handler:
            worker.close()
        until(lambda: worker._core.jobs.is_draining, "the client is being closed")
        return values.increment("served")

    started = threading.Event()
    with kvd.Client(address(node)) as worker:
        serving = background((values := worker.map(space)).handle, "t", handler, concurrency=2)
        reply = background(kv.map(space).send, "k", "t", timeout=8)
        assert started.wait(10) and (not by_handler or serving.result(10) is None)
    assert reply.result(10) == 1


def test_a_cancelled_worker_finishes_the_request_that_it_is_serving(node, space):
    async def main():
        async def handler(request):
            worker.cancel()
            await asyncio.wait([worker])
            await asyncio.sleep(0.01)
            return "served"

        async with kvd.AsyncClient(address(node)) as sender:
            async with kvd.AsyncClient(address(node)) as kv:
                worker = asyncio.create_task(kv.map(space).handle("t", handler))
                reply = asyncio.create_task(sender.map(space).send("k", "t", timeout=8))
                await asyncio.wait([worker])
            return await reply

    assert asyncio.run(main()) == "served"


def test_a_replica_is_stale_after_a_suspension_until_it_has_reconnected(connect, node, space, monkeypatch):
    with Proxy(node) as proxy:
        replica = connect(proxy.address).map(space).replica()
        # As a NAT does that has forgotten the connection.
        proxy.on_response = lambda data: b"" if b"event:" in data else data
        node.call("PUT", f"/v1/maps/{space}/k", "1")
        assert not replica.is_stale
        monkeypatch.setattr("kvd._watch.uptime", lambda: uptime() + 60)
        assert replica.is_stale
        until(lambda: sum(b"/v1/watch" in data for data in proxy.requests) > 1, "the replica reconnects")
        assert replica.is_stale
        proxy.restore()
        proxy.disconnect()
        until(lambda: not replica.is_stale, "the replica catches up")
        assert replica == {"k": 1}


def test_a_replica_is_stale_if_only_its_own_connection_is_silent(connect, node, space):
    with Proxy(node) as proxy:
        replica = connect(proxy.address).map(space).replica()
        seen = []

        def drop_stream(data):
            if b"event:" not in data and b":keepalive" not in data:
                return data
            seen.append(data)
            return b"" if len(seen) > 1 else data

        proxy.on_response = drop_stream
        until(lambda: replica.is_stale, "the replica notices", 15)
        proxy.restore()
        proxy.disconnect()
        node.call("PUT", f"/v1/maps/{space}/k", "1")
        until(lambda: replica == {"k": 1} and not replica.is_stale, "the replica catches up")


def test_a_replica_is_stale_while_its_events_are_old(kv, node, space):
    def delay(data):
        if is_slow.is_set() and b"event:" in data:
            lasts(0.5)
            return passed.append(data) or data
        return data

    is_slow, passed, values = threading.Event(), [], kv.map(space)
    with Proxy(node) as proxy, kvd.Client(proxy.address) as slow, slow.map(space).replica() as replica:
        proxy.on_response = delay
        is_slow.set()
        values.set_many({str(number): "x" * 10_000 for number in range(200)})
        until(lambda: replica.is_stale, "the replica notices its lag", 8)
        assert len(passed) > 1 and len(replica) < 200
        is_slow.clear()
        until(lambda: not replica.is_stale and len(replica) == 200, "the replica catches up")


def test_the_timeout_of_a_replica_applies_to_its_progress(kv, node, space):
    def slowly(data):
        lasts(0.1)
        return data

    wanted = {str(number): "x" * 60_000 for number in range(24)}
    kv.map(space).set_many(wanted)
    with Proxy(node) as proxy, kvd.Client(proxy.address) as slow:
        proxy.on_response = slowly
        assert slow.map(space).replica(timeout=1.5) == wanted


def test_stored_json_keeps_its_whitespace(kv, node, space, map_path):
    text = b' {\r\n  "a": 1\n}\n'
    for method, path in ("PUT", map_path + "/k"), ("POST", f"/v1/logs/{space}"):
        node.call(method, path, text, {"Content-Type": "application/json"})
    values = kv.map(space, kvd.BYTES)
    assert values.replica()["k"] == next(values.changes()).value == text
    assert next(kv.log(space, kvd.BYTES).messages()).value == text


def test_an_iterator_skips_the_changes_that_a_reopened_stream_repeats(connect, kv, node, space):
    values = kv.map(space)
    values.set("a", 1)
    with Proxy(node) as proxy:
        changes = connect(proxy.address).map(space).changes()
        assert next(changes).key == "a"
        values.set("b", 1)
        assert next(changes).key == "b"
        # Without later marks, the stream resumes before the next change.
        proxy.on_response = lambda data: data.replace(b"event: mark\nid:", b"event: none\nno:")
        values.set("c", 1)
        assert next(changes).key == "c"
        proxy.restore()
        proxy.disconnect()
        following = background(next, changes)
        until(lambda: sum(b"/v1/watch" in data for data in proxy.requests) > 1, "the stream is reopened")
        values.replica().close()
        values.set("d", 1)
        assert following.result(10).key == "d"
