"""The calls of the Python library, with both APIs, against one node."""

import asyncio
import math
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import kvd
from node import until
from python_client import Proxy, address, background

ODD_KEYS = [" ", "a b", "a/b", "/", "//", ".", "..", "../x", "?a=1", "#", "%", "%2F", "a+b", "a&b", '"', "\\",
            "\r\nX: y", "\0", "ключ", "🔑", "livez", "v1/maps", ',"value":1', "k" * 16384]


@pytest.fixture
def values(kv, space):
    return kv.map(space)


def status_of(call, *args, **kwargs):
    with pytest.raises(kvd.RefusedError) as caught:
        call(*args, **kwargs)
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)
    return caught.value.status


def test_values_are_stored_read_and_deleted(values, node, map_path):
    assert (values.get("a"), values.entry("a"), values.contains("a"), values.delete("a")) == (None, None, False, False)
    revision = values.set("a", {"n": 2**70})
    assert values.entry("a") == kvd.Entry({"n": 2**70}, revision) and values.contains("a")
    response = node.call("GET", map_path + "/a")
    assert (response.header("etag"), response.header("content-type")) == (f'"{revision}"', "application/json")
    assert (values.exchange("a", 1), values.exchange("b", 2), values.take("a"), values.take("a")) == (
        {"n": 2**70}, None, 1, None)
    assert values.get("b", read="linearizable") == 2
    assert values.delete("b") and values.get("b") is None


@pytest.mark.parametrize("codec, samples", [
    (kvd.JSON, [0, "", "1", "null", 'a"b', False, 1.5, [], {"a": [None, "\u2028é"]}, 2**64 + 1, "x" * 70_000]),
    (kvd.TEXT, ["", "1", '"', "a\r\n\r\nb\n", "\0", "é🔑", '","base64":true', "x" * 70_000]),
    (kvd.TEXT, ["", "plain", "é", "{},"]),
    (kvd.BYTES, [b"", b"text", b"\xff\x00", bytes(range(256)) * 300]),
    (kvd.BYTES, [b"\xff", b"\xfe\xfd"]),
], ids=["json", "text", "plain text", "bytes", "binary"])
def test_values_are_the_same_however_they_are_written_and_read(kv, space, codec, samples):
    values, log = kv.map(space, codec), kv.log(space, codec)
    wanted = {f"{way}{index}": sample for way in "ab" for index, sample in enumerate(samples)}
    values.set_many({key: value for key, value in wanted.items() if key < "b"})
    for index, sample in enumerate(samples):
        values.set(f"b{index}", sample)
        assert log.append(sample) == index + 1
    assert {key: values.get(key) for key in wanted} == values.get_many(wanted) == dict(values.items()) == wanted
    with values.replica() as replica:
        assert replica == wanted
    assert [message.value for message in log.messages(follow=False)] == samples


def test_any_text_is_a_key(values):
    wanted = {key: index for index, key in enumerate(ODD_KEYS)}
    for key, index in wanted.items():
        values.set(key, index)
    assert {key: values.get(key) for key in wanted} == values.get_many(wanted) == dict(values.items()) == wanted
    with values.replica() as replica:
        assert replica == wanted
    assert list(values.keys("a&")) == ["a&b"]
    assert values.delete_many([*wanted, "missing"]) == len(wanted) and not list(values.keys())


def test_bad_arguments_are_rejected_before_anything_is_sent(connect):
    kv = connect("127.0.0.1:1")
    values, text = kv.map("m"), kv.map("m", kvd.TEXT)
    for error, call in [
        (ValueError, lambda: values.set("", {})), (TypeError, lambda: values.get(1)),
        (TypeError, lambda: values.get(b"k")), (TypeError, lambda: values.get_many("key")),
        (ValueError, lambda: values.get_many(["a", ""])), (TypeError, lambda: values.set_many({1: 1})),
        (ValueError, lambda: values.set("k", 1, ttl=0)), (ValueError, lambda: values.get("k", timeout=-1)),
        (ValueError, lambda: values.set("k", float("nan"))), (TypeError, lambda: values.set("k", object())),
        (TypeError, lambda: text.set("k", b"")), (TypeError, lambda: text.set_many({"k": 1})),
        (TypeError, lambda: values.increment("k", 1.5)), (TypeError, lambda: values.append("k", "x")),
        (ValueError, lambda: values.set("k", 1, condition="new")), (ValueError, lambda: values.get("\ud800")),
        (ValueError, lambda: kv.map("a/b")), (ValueError, lambda: kv.log("")), (ValueError, lambda: connect([])),
        (ValueError, lambda: connect("redis://host")), (ValueError, lambda: connect("host:port")),
        (ValueError, lambda: connect("host", token="secret\n")),
    ]:
        with pytest.raises(error):
            call()


def test_conditions(values):
    first = values.set("k", 1, condition="absent")
    with pytest.raises(kvd.ConditionFailedError):
        values.set("k", 2, condition="absent")
    second = values.set("k", 2, condition=first)
    assert second > first and kvd.Revision.parse(str(second)) == second
    assert status_of(values.delete, "k", condition=first) == 412
    assert status_of(values.set, "other", 1, condition="present") == 412
    assert values.get_many(["k", "other"]) == {"k": 2}


def test_times_to_live(values):
    values.set("k", 1, ttl=timedelta(minutes=1))
    values.set("k", 2, ttl=1000, renew=False)
    assert 50 < values.entry("k").ttl <= 60
    assert values.get("k", touch=600) == 2 and 500 < values.entry("k").ttl <= 600
    assert values.touch("k", 0.01) and not values.touch("missing", 1)
    values.set_many({"a": 1}, ttl=0.01)
    until(lambda: not values.get_many(["k", "a"]), "the keys expire")


def test_counters_are_exact(values):
    assert values.increment("n", 2**63 - 2) == 2**63 - 2 and values.increment("n") == values.get("n") == 2**63 - 1
    assert status_of(values.increment, "n") == status_of(values.increment, "m", 3, max=2) == 409
    assert values.increment("j", -2, at="/a b", min=-2) == -2 and values.get("j") == {"a b": -2}


def test_an_infinite_ttl_overrides_the_default_of_the_map(kv, values, space):
    values.configure(mode="atomic", ttl=60)
    text, ttl = kv.map(space, kvd.TEXT), math.inf
    writes = [
        (1, lambda key: values.set(key, 1, ttl=ttl)),
        (1, lambda key: values.exchange(key, 1, ttl=ttl)),
        (1, lambda key: values.set_many({key: 1}, ttl=ttl)),
        (1, lambda key: values.set_many({key: "x" * (1 << 20)}, ttl=ttl)),
        (1, lambda key: values.increment(key, ttl=ttl)),
        (1, lambda key: text.append(key, "1", ttl=ttl)),
        ({}, lambda key: values.set_at(key, "/a", 1, ttl=ttl)),
        ({}, lambda key: values.merge(key, {"a": 1}, ttl=ttl)),
        (1, lambda key: values.batch([kvd.Set(key, 1, ttl=ttl)])),
        (1, lambda key: values.batch([kvd.Increment(key, ttl=ttl)])),
    ]
    for number, (initial, write) in enumerate(writes):
        write(key := str(number))
        assert values.entry(key).ttl is None, key
        values.set(key, initial)
        assert values.entry(key).ttl
        write(key)
        assert values.entry(key).ttl is None, key
    values.set("patched", {})
    values.patch("patched", [{"op": "add", "path": "/a", "value": 1}], ttl=ttl)
    values.get_or_compute("computed", lambda: 1, ttl=ttl)
    assert values.entry("patched").ttl is values.entry("computed").ttl is None
    for call in lambda: values.touch("0", ttl), lambda: values.lock("lock", ttl=ttl):
        with pytest.raises(ValueError, match="finite"):
            call()


def test_json_edits_and_appends(kv, values, space):
    values.set("k", {"tags": []})
    values.set_at("k", "/tags/-", "a")
    values.merge("k", {"age": 1})
    values.patch("k", [{"op": "replace", "path": "/age", "value": 2}])
    assert status_of(values.patch, "k", [{"op": "test", "path": "/age", "value": 1}]) == 409
    assert (values.get_at("k", "/tags/0"), values.get_at("k", "/none")) == ("a", None)
    assert values.delete_at("k", "/tags") and not values.delete_at("k", "/tags") and values.get("k") == {"age": 2}
    text = kv.map(space, kvd.TEXT)
    text.append("t", "a")
    text.append("t", "b")
    assert text.get("t") == "ab"
    with pytest.raises(kvd.DecodeError, match="'t'"):
        values.get("t")


def test_bulk_calls_and_listings_span_many_requests(values):
    values.configure(mode="atomic")
    wanted = {f"k{number:04}": number for number in range(2100)}
    values.set_many(wanted)
    assert values.get_many([*wanted, "missing"]) == dict(values.items()) == wanted
    assert list(values.keys("k1", order="key", limit=2)) == ["k1000", "k1001"]
    assert list(values.items(order="-value", limit=1001))[-1] == ("k1099", 1099)
    values.set_many({key: "x" * 60_000 for key in list(wanted)[:20]})
    values.set_many({})
    assert values.get_many([]) == {} and values.delete_many(wanted) == len(wanted)


def test_a_bulk_write_reports_the_keys_that_failed(values):
    with pytest.raises(kvd.PartialError) as caught:
        values.set_many({"good": 1, "k" * 20_000: 2})
    assert [error.status for error in caught.value.errors.values()] == [414] and values.get("good") == 1


def test_atomic_batches(values):
    assert status_of(values.batch, [kvd.Delete("a")]) == 409
    assert values.configure(mode="atomic", ttl=3600) == values.settings() == kvd.Settings("atomic", 3600, None, 0)
    revision, total, existed = values.batch([kvd.Set("a", 10), kvd.Increment("b", 5), kvd.Delete("c")])
    assert (total, existed) == (5, False)
    assert status_of(values.batch, [kvd.Increment("b", 11), kvd.Increment("a", -11, min=0)]) == 409
    assert status_of(values.batch, [kvd.Delete("b"), kvd.Set("a", 1, condition="absent")]) == 412
    a, b, c = values.batch([kvd.Get("a", condition=revision), kvd.Get("b"), kvd.Get("c")])
    assert (a, b.value, c) == (kvd.Entry(10, revision), 5, None)


def test_a_key_is_read_after_its_map_has_changed_its_mode(values):
    values.set("k", 1)
    values.configure(mode="atomic")
    assert values.get("k") is None


def test_a_log_reader_resumes_and_reports_gaps(kv, connect, node, space):
    log = kv.log(space)
    log.configure(messages=2)
    for number in range(1, 5):
        log.append(number)
    with Proxy(node) as proxy:
        messages = connect(proxy.address).log(space).messages(1)

        def take():
            message = next(messages)
            return message.position, message.value, message.follows_gap

        assert [take(), take()] == [(3, 3, True), (4, 4, False)]
        pending = background(take)
        until(lambda: b"wait=" in proxy.requests[-1], "the reader waits")
        proxy.disconnect()
        log.append(5)
        assert pending.result(10) == (5, 5, False)
        log.delete()
        log.append("again")
        assert take() == (1, "again", True)


def test_changes_resume_after_a_lost_connection(values, connect, node, space):
    values.set_many({"a": 1, "old": 1})
    # A lone node remembers deletions only while the map is watched.
    values.replica()
    with Proxy(node) as proxy:
        changes = connect(proxy.address).map(space).changes()
        assert [next(changes).value, next(changes).value] == [1, 1]
        values.set("b", 2)
        cursor = next(changes).cursor
        proxy.disconnect()
        values.delete("a")
        seen = next(change for change in changes if change.key == "a")
        assert seen.is_deleted and seen.value is None
    resumed = values.changes(cursor=cursor)
    assert {next(resumed).key, next(resumed).key} == {"a", "b"}
    values.set("c", 3)
    assert next(resumed).key == "c"


def test_a_replica_follows_changes_and_recovers_from_a_gap(kv, values, connect, node, space):
    values.set_many({"kept": 1, "deleted": 2})
    kv.map(space, kvd.TEXT).set("junk", "not JSON")
    events = []
    with Proxy(node) as proxy:
        replica = connect(proxy.address).map(space).replica(on_change=lambda it: events.append((it.key, it.value)))
        assert replica == {"kept": 1, "deleted": 2} and replica.undecodable_keys == {"junk"} and not replica.is_stale
        changes = connect(proxy.address).map(space).changes()
        assert len([next(changes) for _ in range(3)]) == 3
        values.set("new", 3)
        until(lambda: events == [("new", 3)], "the change arrives")
        proxy.block()
        until(lambda: replica.is_stale, "the replica notices")
        assert replica["new"] == 3
        # A new mode hides all keys, without deletions.
        values.configure(mode="atomic")
        values.set("kept", 4)
        proxy.restore()
        until(lambda: replica == {"kept": 4} and len(events) == 5 and not replica.is_stale, "the replica catches up")
        assert set(events[1:]) == {("kept", 4), ("deleted", None), ("new", None), ("junk", None)}
        assert any(isinstance(change, kvd.Gap) for change in changes)


def test_a_value_that_python_cannot_parse_ends_no_iteration(kv, values, node, map_path, space):
    replica = values.replica()
    for method, path in ("PUT", map_path + "/huge"), ("POST", f"/v1/logs/{space}"):
        node.call(method, path, "9" * 5000, {"Content-Type": "application/json"})
    until(lambda: replica.undecodable_keys == {"huge"}, "the replica omits the key")
    assert [message.value for message in kv.log(space, kvd.TEXT).messages(follow=False)] == ["9" * 5000]


def test_a_cache_cannot_be_watched(values):
    values.configure(mode="cache")
    assert status_of(values.replica) == status_of(next, values.changes()) == 400


def test_handlers(kv, values):
    def handler(request):
        match request.body:
            case "refuse":
                raise kvd.RefusedError(403, "no")
            case "crash":
                raise KeyError("bug")
            case "delete":
                request.value = None
            case "large":
                return "x" * 5000
            case {"set": value}:
                request.value, request.ttl = value, 60
            case {"push": item}:
                request.value.append(item)
            case _:
                return [request.body, request.value]

    worker = background(values.handle, "t", handler, concurrency=2)
    assert values.send("k", "t", {"set": []}) is None and values.entry("k").ttl
    values.send("k", "t", {"push": 2**70})
    revision = values.entry("k").revision
    assert values.send("k", "t", "1") == ["1", [2**70]] and values.entry("k").revision == revision
    assert [status_of(values.send, "k", "t", body) for body in ("refuse", "crash", "large")] == [403, 500, 413]
    values.set("k", "7")
    assert values.send("k", "t", 7) == [7, "7"]
    values.send("k", "t", "delete", answer="ack")
    until(lambda: not values.contains("k"), "the request is served")
    kv.close()
    assert worker.result(10) is None


def test_a_handler_tells_json_strings_from_text(values, node, map_path):
    background(values.handle, "t", lambda request: [request.value], concurrency=1)
    for stored, label, value in [('"42"', "application/json", "42"), ("42", "text/plain", 42),
                                 (r'"\"a\""', "application/json", '"a"')]:
        node.call("PUT", map_path + "/k", stored, {"Content-Type": label})
        assert values.send("k", "t") == [value]


def test_a_handler_that_reports_a_bad_gateway_is_called_once(values):
    def handler(request):
        calls.append(request)
        raise kvd.RefusedError(502, "upstream")

    calls = []
    background(values.handle, "t", handler, concurrency=1)
    assert status_of(values.send, "k", "t") == 502 and len(calls) == 1


def test_a_handler_gets_and_returns_bytes(kv, space):
    def handler(request):
        request.value = (request.value or b"") + request.body
        return request.value[::-1]

    values = kv.map(space, kvd.BYTES)
    background(values.handle, "t", handler, codec=kvd.BYTES, concurrency=1)
    assert [values.send("k", "t", body, codec=kvd.BYTES) for body in (b"a", b"\xff")] == [b"a", b"\xffa"]


def test_a_write_that_waits_for_its_check_delays_no_other_call(kv, values, space):
    is_checking, may_finish = threading.Event(), threading.Event()

    def checker(write):
        if write.key == "slow":
            is_checking.set()
            may_finish.wait(10)
        elif write.new is None or write.new < (write.old or 0):
            raise kvd.RefusedError(422, "must grow")

    values.configure(mode="checked")
    with kvd.Client(kv._core.cluster.first.name) as worker:
        background(worker.map(space).check, checker, concurrency=2)
        slow = background(values.set, "slow", 1)
        assert is_checking.wait(10)
        values.set("k", 2)
        assert status_of(values.set, "k", 1) == status_of(values.delete, "k") == 422
        assert values.get("k") == 2 and not slow.done()
        may_finish.set()
        slow.result(10)


def test_a_lock_is_renewed_and_its_tokens_grow(values, node, map_path):
    other = values.lock("door")
    with values.lock("door", ttl=1.5) as lock:
        token = lock.token
        assert lock.is_held and not other.acquire(blocking=False) and not other.acquire(timeout=0.02)
        remaining = [2.0]
        until(lambda: remaining.append(values.entry("door").ttl) or remaining[-1] > remaining[-2] + 0.1, "a renewal")
        waiting = background(other.acquire)
    assert waiting.result(10) and other.token > token and not lock.is_held
    node.call("DELETE", map_path + "/door")
    with pytest.raises(kvd.LockLostError):
        other.release()
    with pytest.raises(RuntimeError):
        other.release()


def test_a_lock_notices_its_loss_and_is_taken_over_when_it_expires(values):
    lock = values.lock("door", ttl=0.3)
    lock.acquire()
    values.set("door", "a holder that has crashed", ttl=0.3)
    until(lambda: not lock.is_held, "the loss is noticed")
    assert values.lock("door").acquire(timeout=10)


def test_a_thread_that_lost_a_shared_lock_cannot_use_its_successor(node, space):
    with kvd.Client(address(node)) as kv, ThreadPoolExecutor(1) as successor:
        lock = kv.map(space).lock("door")
        lock.acquire()
        token = lock.token
        kv.map(space).delete("door")
        successor.submit(lock.acquire).result()
        assert lock.token == token and not lock.is_held
        with pytest.raises(kvd.LockLostError):
            lock.release()
        assert successor.submit(lambda: lock.is_held and int(lock.token) > int(token)).result()
        # As with threading.Lock, any thread may release it.
        lock.release()
        assert not kv.map(space).contains("door") and not successor.submit(lambda: lock.is_held).result()


def test_a_task_that_lost_a_shared_lock_cannot_release_its_successor(node, space):
    async def main():
        async with kvd.AsyncClient(address(node)) as kv:
            lock = kv.map(space).lock("door")
            with pytest.raises(kvd.LockLostError):
                async with lock:
                    await kv.map(space).delete("door")
                    await asyncio.create_task(lock.acquire())
            assert await kv.map(space).contains("door")

    asyncio.run(main())


def test_closing_a_client_ends_what_waits(kv, values, space):
    values.set("door", "taken")
    waiting = [background(list, kv.log(space).messages()), background(list, values.changes("none")),
               background(values.lock("door").acquire)]
    replica = values.replica()
    kv.close()
    assert [future.result(10) for future in waiting[:2]] == [[], []] and replica.is_stale
    assert isinstance(waiting[2].exception(10), (kvd.ClosedError, kvd.UnknownOutcomeError))
    with pytest.raises(kvd.ClosedError):
        values.get("k")


def test_the_settings_for_leases_and_reads_are_stored(values):
    settings = values.configure(lease=True, read="committed", cache_control="max-age=60")
    assert (settings.lease, settings.read, settings.cache_control) == (True, "committed", "max-age=60")
    settings = values.update_settings(cache_control=None, read=None)
    assert (settings.lease, settings.read, settings.cache_control) == (True, "local", None)


def test_the_status_of_a_worker_arrives_without_a_retry(values):
    def refuse(status):
        calls.append(status)
        raise kvd.RefusedError(status, "no")

    calls, statuses = [], [405, 408, 429, 503, 504]
    values.configure(mode="checked")
    background(values.handle, "t", lambda request: refuse(request.body), concurrency=1)
    background(values.check, lambda write: refuse(write.new), concurrency=1)
    for call in (lambda status: values.send("k", "t", status), lambda status: values.set("k", status),
                 lambda status: values.set_many({"k": status})):
        calls.clear()
        assert [status_of(call, status) for status in statuses] == calls == statuses
        assert status_of(call, 599) == status_of(call, 200) == 500
