"""Idempotency keys and error codes in the Python library."""

import asyncio
import os
import pickle
import re
from unittest import mock

import pytest

import kvd
from node import until
from python_client import Proxy, address, background, lose_next_write, session_keys


@pytest.fixture
def proxy(node):
    with Proxy(node) as proxy:
        yield proxy


def test_a_write_acknowledges_all_before_the_oldest_unfinished_one(connect, proxy, space):
    kv = connect(proxy.address, timeout=20)
    values = kv.map(space)
    values.set_many({"a": 1})
    kv.log(space).append(1)
    proxy.on_request = lambda data: b"" if b"by=1000" in data else data
    hanging = background(values.increment, "n", 1000)
    until(lambda: len(session_keys(proxy)) >= 3, "the write is sent")
    assert [values.increment("n") for _ in range(300)][-1] == 300
    proxy.restore()
    proxy.disconnect()
    assert hanging.result(10) == 1300 and values.delete("n")
    assert sorted({key[1:] for key in session_keys(proxy)}) == [
        (1, 1), (2, 2), *((sequence, 3) for sequence in range(3, 304)), (304, 304)]


@pytest.mark.extended
def test_a_stuck_write_does_not_fill_the_memory_of_a_node_with_later_results(connect, start):
    with Proxy(start("--cores", "1", "--evict", "lru", memory="64MiB")) as proxy:
        values = connect(proxy.address, timeout=25).map("cache")
        for number in range(70):
            values.set_many({f"{number}-{index}": "x" * 1000 for index in range(1000)})
        proxy.on_request = lambda data: b"" if b"by=1000" in data else data
        hanging = background(values.increment, "n", 1000)
        until(lambda: b"by=1000" in b"".join(proxy.requests[-5:]), "the write is sent")
        for _ in range(150):
            values.set_many(dict.fromkeys(map(str, range(1000)), 1), timeout=5)
        proxy.restore()
        proxy.disconnect()
        assert hanging.result(10) == 1000


def test_a_session_is_left_to_a_stuck_write_and_used_again_later(connect, proxy, space, monkeypatch):
    monkeypatch.setattr("kvd._session.MAX_LAG", 10)
    monkeypatch.setattr("kvd._session.LEGACY_WINDOW", 1)
    values = connect(proxy.address, timeout=20).map(space)
    for number in range(1, 5):
        start = len(session_keys(proxy))
        proxy.on_response = lambda data: b"" if re.search(rb"\r\n\r\n\d000$", data) else data
        hanging = background(values.increment, "stuck", 1000)
        until(lambda start=start: len(session_keys(proxy)) > start, "it is sent")
        for _ in range(30):
            values.increment("n")
        proxy.restore()
        proxy.disconnect()
        assert hanging.result(10) == number * 1000
    keys = session_keys(proxy)
    assert values.get("n") == 120 and len({name for name, _, _ in keys}) == 2
    assert max(sequence - floor for _, sequence, floor in keys) <= 10


def test_a_burst_of_writes_is_bounded_and_applied_once(proxy, space, monkeypatch):
    async def main():
        async with kvd.AsyncClient(proxy.address, timeout=60) as kv:
            return await asyncio.gather(*(kv.map(space).increment("n") for _ in range(2000)))

    monkeypatch.setattr("kvd._session.MAX_UNFINISHED", 300)
    lose_next_write(proxy)
    assert sorted(asyncio.run(main())) == list(range(1, 2001))
    assert max(sequence for _, sequence, floor in session_keys(proxy) if floor == 1) < 2000


def test_a_burst_of_bulk_writes_acknowledges_its_results_as_it_goes(proxy, space):
    async def main():
        async with kvd.AsyncClient(proxy.address, timeout=60) as kv:
            await kv.map(space).get("a")
            await asyncio.gather(*(kv.map(space).set_many({"a": 1, "b": 2}) for _ in range(500)))

    asyncio.run(main())
    floors = [floor for _, _, floor in session_keys(proxy)]
    assert len(floors) == 500 and floors.count(1) < 100


def test_bulk_writes_take_turns_and_do_not_delay_single_writes(connect, proxy, space, monkeypatch):
    def write(name):
        while len(served) < 4:
            values.set_many({name: 1, "other": 2})
            served.add(name)

    monkeypatch.setattr("kvd._session.MAX_BATCHES", 1)
    values, served = connect(proxy.address, timeout=20).map(space), set()
    proxy.on_request = lambda data: b"" if b"/v1/batch" in data else data
    writers = [background(write, name) for name in "abcd"]
    until(lambda: session_keys(proxy), "a batch is sent")
    assert values.increment("n") == 1
    with pytest.raises(kvd.UnavailableError, match="earlier writes"):
        values.set_many({"x": 1, "y": 2}, timeout=0.1)
    proxy.restore()
    proxy.disconnect()
    for writer in writers:
        writer.result(30)


def test_writes_that_wait_have_ordinary_keys(connect, kv, proxy, space):
    background(kv.map(space).handle, "t", lambda request: None, concurrency=1)
    values = connect(proxy.address).map(space)
    values.send("k", "t")
    values.send("k", "t", answer="ack")
    assert not session_keys(proxy)
    with kv.map(space).lock("door"):
        assert not values.lock("door").acquire(timeout=0.2)
    # Only the first attempt, which does not wait, has a session key.
    assert len(session_keys(proxy)) == 1 and b"".join(proxy.requests).count(b"Idempotency-Key") >= 4


def test_a_forked_child_has_its_own_session(proxy, space):
    with kvd.Client(proxy.address) as kv:
        kv.map(space).increment("n")
        if not (pid := os.fork()):
            try:
                kv.map(space).increment("n")
            finally:
                os._exit(0)
        os.waitpid(pid, 0)
        assert kv.map(space).increment("n") == 3
    first, child, last = session_keys(proxy)
    assert first[0] == last[0] != child[0]


def test_without_idempotency_keys_a_write_that_was_sent_is_not_retried(connect, proxy, space):
    kv = connect(proxy.address, idempotent=False)
    values = kv.map(space)
    for write in lambda: values.increment("n"), lambda: values.set_many({"k": 1}), lambda: kv.log(space).append(1):
        lose_next_write(proxy)
        with pytest.raises(kvd.UnknownOutcomeError) as caught:
            write()
        assert caught.value.code == "unknown-outcome"
    lose_next_write(proxy)
    assert values.get_many(["n", "k"]) == {"n": 1, "k": 1} and kv.log(space).append(2) == 2
    assert b"Idempotency-Key" not in b"".join(proxy.requests)


def test_errors_have_codes_that_do_not_depend_on_the_message(connect, proxy, node, space, map_path):
    def lose_and_overwrite(data):
        node.call("PUT", map_path + "/door", "other")
        proxy.on_response = lambda data: data.replace(b"An earlier attempt", b"Ein alter Versuch.")

    def code(call, *args, **kwargs):
        with pytest.raises(kvd.KVError) as caught:
            call(*args, **kwargs)
        return pickle.loads(pickle.dumps(caught.value)).code

    kv = connect(proxy.address)
    values = kv.map(space)
    values.set("k", "text")
    assert code(values.set, "k", 1, condition="absent") == "condition-failed"
    assert code(values.increment, "k") == "conflict" and code(values.set_many, {"k" * 20_000: 1}) == "too-large"
    proxy.on_response = lambda data: lose_and_overwrite(data) if b"ETag" in data else data
    assert code(values.set, "door", 1, condition="absent", ttl=60) == "lapsed"
    kv.close()
    assert code(values.get, "k") == "closed"


def test_results_that_are_too_large_for_an_idempotency_key_are_returned(kv, space):
    values, large = kv.map(space), "x" * 50_000
    values.configure(mode="atomic")
    values.set("k", large)
    assert values.get("k", touch=60) == values.exchange("k", large) == values.take("k") == large
    assert values.batch([kvd.Increment(str(number)) for number in range(200)]) == [1] * 200


def test_a_batch_that_was_applied_returns_its_results(kv, space):
    values = kv.map(space)
    values.configure(mode="atomic")
    kv.map(space, kvd.TEXT).set("junk", "not JSON")
    first, read, last, junk = values.batch([kvd.Set("k", 1), kvd.Get("k"), kvd.Set("k", 2), kvd.Get("junk")])
    assert (first, read.value, last) == (None, 1, values.entry("k").revision)
    with pytest.raises(kvd.DecodeError) as caught:
        junk.value
    assert caught.value.data == b"not JSON"


def test_calls_to_many_maps_share_connections(proxy, space):
    async def main():
        async with kvd.AsyncClient(proxy.address, timeout=60) as kv:
            maps = [kv.map(f"{space}-{number}") for number in range(300)]
            await asyncio.gather(*(each.set("k", 1) for each in maps), *(each.set_many({"k": 1}) for each in maps))

    asyncio.run(main())
    assert sum(data.startswith(b"GET / ") for data in proxy.requests) < 150


def test_an_older_node_behind_a_load_balancer_gets_the_older_formats(connect, proxy, space):
    def as_old_node(data):
        return re.sub(rb'"code":"invalid"', b'"none":"invalid"', data)

    proxy.on_request = lambda data: data.replace(b"&key=", b"&xyz=").replace(b"&op=put", b"&xy=put")
    proxy.on_response = as_old_node
    connect(proxy.address).map(space).set("a b", 1)
    connect(proxy.address).map(space).set_many({"c d": 2})
    assert dict(connect(proxy.address).map(space).items()) == {"a b": 1, "c d": 2}


def test_a_huge_gather_sends_its_first_calls_before_it_has_started_all(node, space):
    """Otherwise a client that is short of CPU time would let all of them time out."""
    async def main():
        async with kvd.AsyncClient(address(node), timeout=60, on_call=lambda _: ended.append(len(started))) as kv:
            values = kv.map(space, kvd.Codec(lambda value: started.append(value) or b"1", bytes))
            await values.get("k")
            ended.clear()
            with mock.patch("kvd._asyncio.CALLS_PER_TURN", 1):
                await asyncio.gather(*(values.set(str(number), number) for number in range(5000)))

    started, ended = [], []
    asyncio.run(main())
    assert started == list(range(5000)) and ended[0] < 5000
