"""The Python library together with features of the language and its runtime."""

import asyncio
import enum
import itertools
import json
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvd
from kvd._bulk import Results
from node import lasts, until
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


def test_the_fast_paths_for_the_results_of_a_batch_agree_with_json():
    found = {"status": 200, "etag": "1-2-3", "value": "value"}
    forms = [found, {**found, "value": "x" * 2048}, {**found, "base64": True}, {"status": 404, "detail": "None."},
             {"status": 200, "stale": "replica", **found}, {"status": 404, "stale": "replica", "detail": "None."}]
    for items in itertools.product(forms, repeat=4):
        results = Results(json.dumps(items, separators=(",", ":")), len(items), False)
        assert list(results.tags) == [each.get("etag") for each in items]
        assert not results.is_plain or results.texts == [each["value"] for each in items if "base64" not in each]
        assert results.is_plain or items != (found,) * 4


def test_a_lock_is_freed_if_the_start_of_its_renewal_is_interrupted(kv, space, monkeypatch):
    """Starting a thread waits, so that is where a signal or a timeout of gevent is likely to strike."""
    def start(thread):
        monkeypatch.undo()
        thread.start()
        raise KeyboardInterrupt

    locks = kv.map(space)
    monkeypatch.setattr(threading.Thread, "start", start)
    with pytest.raises(KeyboardInterrupt):
        locks.lock("door", ttl=600).acquire()
    until(lambda: not locks.contains("door"), "the lock is free")
