"""Fair locks and computed values in the Python library, with both APIs."""

import asyncio
import gc
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvd
from kvd._asyncio import CALLS_PER_TURN
from kvd._clock import uptime
from node import lasts, until
from python_client import Proxy, address, background


def test_waiters_are_served_in_order_without_polling(connect, kv, node, space):
    def work(name):
        with remote.lock("door", holder=name):
            order.append(first.holder())

    def attempts():
        return sum(data.startswith(b"PUT") and b"&wait=0ms" not in data for data in proxy.requests)

    order, waiters = [], []
    with Proxy(node) as proxy:
        remote = connect(proxy.address).map(space)
        with kv.map(space).lock("door") as first:
            for name in "abcde":
                waiters.append(background(work, name))
                until(lambda: attempts() >= len(waiters), "the waiter has asked")
                assert not kv.map(space).lock("door").acquire(timeout=0.05)
        for waiter in waiters:
            waiter.result(10)
        assert (order, attempts(), first.holder()) == (list("abcde"), 5, None)


def test_hundreds_of_waiters_do_not_block_the_holder_and_cancelled_ones_leave(node, space):
    async def work(locks):
        async with locks.lock("door", ttl=600) as lock:
            return lock.token

    async def main():
        async with kvd.AsyncClient(address(node)) as kv:
            async with kv.map(space).lock("door"):
                tasks = [asyncio.create_task(work(kv.map(space))) for _ in range(200)]
                assert not await kv.map(space).lock("door").acquire(timeout=0.2)
                for task in tasks[:20]:
                    task.cancel()
            return await asyncio.wait_for(asyncio.gather(*tasks[20:]), 15)

    assert len(set(asyncio.run(main()))) == 180


@pytest.mark.extended
def test_a_wait_outlasts_the_timeout_and_the_ttl_and_survives_a_lost_connection(connect, kv, node, space):
    with Proxy(node) as proxy:
        lock = connect(proxy.address, timeout=1).map(space).lock("door", ttl=2)
        with kv.map(space).lock("door"):
            waiting = background(lock.acquire)
            lasts(2.5)
            proxy.disconnect()
        assert waiting.result(10) and lock.is_held


@pytest.mark.parametrize("cause", ["replaced", "cut off"])
def test_a_loss_is_reported_but_a_release_is_not(connect, kv, node, space, cause):
    losses = []
    with Proxy(node) as proxy:
        locks = connect(proxy.address).map(space)
        with locks.lock("door", ttl=1, on_lost=lambda: losses.append("released")):
            pass
        lock = locks.lock("door", ttl=1, on_lost=lambda: losses.append(lock.is_held))
        lock.acquire()
        if cause == "replaced":
            kv.map(space).set("door", "another")
        else:
            proxy.on_request = lambda data: b""
        until(lambda: losses, "the loss is reported", 5)
        assert losses == [False]


def test_the_requests_of_released_libraries_and_a_fair_lock_exclude_each_other(kv, node, space, map_path):
    def acquire():
        return node.call("PUT", map_path + "/door?ttl=30000ms", '"old:1"', {"If-None-Match": "*"}).status

    lock = kv.map(space).lock("door")
    assert acquire() == 201 and not lock.acquire(timeout=0.05) and lock.holder() == "old:1"
    waiting = background(lock.acquire)
    node.call("DELETE", map_path + "/door")
    assert waiting.result(10) and acquire() == 412
    lock.release()
    assert acquire() == 201


@pytest.mark.parametrize("status", [400, 503])
def test_a_lock_polls_if_nodes_cannot_wait(connect, kv, node, space, status):
    body = b'{"detail":"Not applied: this feature requires version 0.5.0 or later on all nodes."}'
    head = f"HTTP/1.1 {status} No\r\nContent-Type: application/problem+json\r\nContent-Length: {len(body)}\r\n\r\n"
    with Proxy(node) as proxy:
        proxy.on_request = lambda data: data.replace(b"&wait=", b"&unknown=") if data.startswith(b"PUT") else data
        proxy.on_response = lambda data: head.encode() + body if data.startswith(b"HTTP/1.1 400") else data
        with kv.map(space).lock("door"):
            waiting = background(connect(proxy.address).map(space).lock("door").acquire)
            until(lambda: any(data.startswith(b"GET") and b"wait=" in data for data in proxy.requests), "it polls")
            assert not waiting.done()
        assert waiting.result(10)


@pytest.mark.parametrize("mode", ["replicated", "cache", "atomic"])
def test_one_caller_computes_and_another_takes_over_if_it_fails(kv, space, mode):
    def compute():
        calls.append(None)
        if len(calls) == 1:
            raise ZeroDivisionError

    calls, values = [], kv.map(space)
    values.configure(mode=mode)
    callers = [background(values.get_or_compute, "k", compute, ttl=60) for _ in range(16)]
    assert [type(error) for caller in callers if (error := caller.exception(8))] == [ZeroDivisionError]
    assert len(calls) == 2 and values.entry("k").ttl > 30 and kv.map(space + ".locks").count() == 0
    with values.lock("door") as lock:
        assert lock.holder()


def test_a_caller_whose_attempt_has_failed_does_not_hold_a_shared_lock(node, space):
    async def lose(lock):
        assert not await lock.acquire(timeout=0.01) and not lock.is_held
        with pytest.raises(RuntimeError):
            await lock.release()

    async def main():
        async with kvd.AsyncClient(address(node)) as kv:
            async with kv.map(space).lock("door") as lock:
                await asyncio.create_task(lose(lock))
                assert not await lock.acquire(blocking=False) and lock.is_held
            # Another task may acquire it for this one.
            assert await asyncio.create_task(lock.acquire()) and lock.is_held
            await lock.release()

    asyncio.run(main())


def test_a_dropped_lock_expires_unless_the_main_thread_holds_it(node, space):
    with kvd.Client(address(node)) as kv, ThreadPoolExecutor(1) as pool:
        locks = kv.map(space)
        assert locks.lock("singleton", ttl=1.5).acquire()
        assert pool.submit(lambda: locks.lock("dropped", ttl=1.5).acquire()).result()
        gc.collect()
        until(lambda: not locks.contains("dropped"), "the lock expires")
        assert locks.contains("singleton")


def test_a_lock_is_lost_while_the_machine_is_suspended(kv, space, monkeypatch):
    lost = threading.Event()
    lock = kv.map(space).lock("door", ttl=600, on_lost=lost.set)
    assert lock.acquire() and lock.is_held
    monkeypatch.setattr("kvd._lock.uptime", lambda: uptime() + 601)
    assert not lock.is_held and lost.wait(10)


def test_waiters_beyond_the_limit_share_connections_and_block_no_other_lock(node, space, monkeypatch):
    async def work(locks):
        async with locks.lock("door", ttl=600):
            pass

    async def main():
        async with kvd.AsyncClient(proxy.address) as kv:
            async with kv.map(space).lock("door"):
                tasks = asyncio.gather(*(work(kv.map(space)) for _ in range(12)))
                assert not await kv.map(space).lock("door").acquire(timeout=0.1)
                assert await kv.map(space).lock("window").acquire(timeout=5)
                # The attempt that timed out, and three waiters.
                assert sum(b"&wait=" in data and b"&wait=0ms" not in data for data in proxy.requests
                           if b"/door" in data) <= 4
            await asyncio.wait_for(tasks, 20)

    monkeypatch.setattr("kvd._core.MAX_WAITING", 3)
    with Proxy(node) as proxy:
        asyncio.run(main())


def test_a_cancelled_computation_frees_its_lock_and_a_newer_value_stays(node, space):
    async def main():
        async with kvd.AsyncClient(address(node)) as kv:
            async def overtaken():
                await values.set("k", "new")
                return "old"

            values, started = kv.map(space), threading.Event()
            task = asyncio.create_task(values.get_or_compute("k", lambda: started.set() or asyncio.Future()))
            assert await asyncio.to_thread(started.wait, 10)
            with pytest.raises(kvd.UnavailableError, match="still computing"):
                await values.get_or_compute("k", overtaken, wait=0.02)
            task.cancel()
            assert (await values.get_or_compute("k", overtaken, wait=5), await values.get("k")) == ("old", "new")

    asyncio.run(main())


def test_a_lock_is_acquired_although_a_round_trip_takes_half_its_ttl(connect, node, space, monkeypatch):
    def delay(data):
        elapsed.append(40)
        return data

    elapsed = []
    monkeypatch.setattr("kvd._lock.uptime", lambda: uptime() + sum(elapsed))
    with Proxy(node) as proxy:
        lock = connect(proxy.address).map(space).lock("door", ttl=60)
        assert lock.holder() is None
        proxy.on_request = lambda data: delay(data) if b"/door" in data else data
        assert background(lock.acquire, timeout=1).result(20)


def test_a_task_that_is_cancelled_as_it_leaves_a_lock_releases_it_in_a_busy_client(node, space):
    async def hold(locks, lock):
        async with lock:
            tasks.extend(asyncio.create_task(locks.get("other")) for _ in range(2 * CALLS_PER_TURN))
            await asyncio.sleep(0)
            asyncio.current_task().cancel()

    async def main():
        async with kvd.AsyncClient(address(node)) as kv:
            lock = kv.map(space).lock("door", ttl=600)
            await asyncio.wait([asyncio.create_task(hold(kv.map(space), lock))])
            await asyncio.gather(*tasks)
            assert await kv.map(space).lock("door").acquire(timeout=10)

    tasks = []
    asyncio.run(main())


def test_later_writes_do_not_acknowledge_a_cancelled_attempt_before_it_is_withdrawn(kv, node, space):
    def on_request(data):
        if data.startswith(b"PUT") and b"&wait=" in data:
            proxy.on_response = lambda reply: b"" if reply.startswith(b"HTTP/1.1 201") else reply
        elif data.startswith(b"PUT"):
            has_written.wait(10)
        return data

    async def main():
        async with kvd.AsyncClient(proxy.address) as remote:
            task = asyncio.create_task(remote.map(space).lock("door", ttl=600).acquire())
            await asyncio.to_thread(until, lambda: locks.contains("door"), "the lock is granted")
            task.cancel()
            await asyncio.wait([task])
            assert await remote.map(space).touch("door", 600)
            proxy.restore()
            has_written.set()
            await asyncio.to_thread(until, lambda: not locks.contains("door"), "the lock is free")

    locks, has_written = kv.map(space), threading.Event()
    with Proxy(node) as proxy:
        proxy.on_request = on_request
        asyncio.run(main())
