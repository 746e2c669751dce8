"""Ranges, counts, deletions and the end of a log in the Python library, with both APIs."""

from typing import Any

import pytest

import kvd
from node import Node, until
from python_client import Proxy, address


@pytest.fixture
def values(connect: Any, node: Node, space: str) -> kvd.Map[Any]:
    return connect(address(node)).map(space)


@pytest.mark.parametrize("mode", ["replicated", "atomic", "cache"])
def test_ranges_are_listed_and_counted(values: kvd.Map[Any], mode: kvd.Mode) -> None:
    values.configure(mode=mode)
    keys = [f"k&{number:04}" for number in range(1200)]
    values.set_many(dict.fromkeys(["a", *keys, "z"], 0))
    assert sorted(values.keys("k&")) == keys
    assert list(values.keys(after="a", before="z", read="linearizable")) == keys
    assert list(values.keys(after="a", limit=1001)) == keys[:1001]
    assert list(values.items(order="-key", after=keys[3], before=keys[0])) == [(keys[2], 0), (keys[1], 0)]
    assert (values.count(), values.count("k", read="committed"), values.count(after=keys[-2])) == (1202, 1200, 2)


def test_a_prefix_listing_uses_the_index(values: kvd.Map[Any], node: Node) -> None:
    values.set("ab", 1)
    assert list(values.keys("a")) == ["ab"]
    until(lambda: b"index_bytes" in node.call("GET", f"/v1/maps?prefix={values.name}").body, "the index is built")


@pytest.mark.parametrize("order", ["value", "-value"])
def test_ranks_agree_with_the_listing(values: kvd.Map[Any], order: kvd.Order) -> None:
    values.set_many({"a/b": 1, "tie": 1, "c": -2.5, "d": 2**60 + 1, "e": 2**60, "f": 1e30, "text": "x"})
    items = list(values.items(order=order))
    assert len(items) == 6
    for rank, (key, value) in enumerate(items):
        assert values.count(order=order, before=(value, key)) == rank
        assert list(values.items(order=order, after=(value, key))) == items[rank + 1:]
    with pytest.raises(TypeError):
        values.count(order=order, before="tie")


def test_a_prefix_and_a_map_are_deleted(values: kvd.Map[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvd._listing.DELETION_KEYS", 7)
    values.configure(mode="atomic")
    values.set_many({f"{prefix}{number}": 1 for prefix in ("a&", "a") for number in range(20)})
    assert (values.delete_prefix("a&", concern="all"), values.delete_prefix("a&")) == (20, 0)
    assert (values.get_many(["a&1", "a1"]), values.settings().mode) == ({"a1": 1}, "atomic")
    assert values.delete_map() == 20
    assert (values.get("a1"), values.get_many(["a2"]), values.settings().mode) == (None, {}, "replicated")


def test_no_other_call_deletes_the_map(connect: Any, node: Node, space: str) -> None:
    with Proxy(node) as proxy:
        values = connect(proxy.address, discover=False).map(space)
        values.set("kept", 1)
        for call in values.delete, values.take, values.delete_prefix, lambda key: values.delete_many([key]):
            for invalid in "", None, b"", 0:
                with pytest.raises((TypeError, ValueError)):
                    call(invalid)
            for odd in ".", "..", "/", f"../{space}", "?", "#", " ", "*", "\0":
                assert not call(odd)
        with pytest.raises(TypeError):
            values.delete_map("prefix")
        assert values.get("kept") == 1


def test_a_log_is_read_from_its_end(connect: Any, node: Node, space: str) -> None:
    log = connect(address(node)).log(space)
    assert list(log.messages(last=2, follow=False)) == []
    for number in 1, 2, 3:
        log.append(number)
    for last, expected in (0, []), (2, [2, 3]), (9, [1, 2, 3]):
        assert [message.value for message in log.messages(last=last, follow=False)] == expected
    messages = log.messages(last=1)
    assert not next(messages).follows_gap
    log.append(4)
    assert next(messages).value == 4
    for options in {"last": -1}, {"start": 1, "last": 1}:
        with pytest.raises(ValueError):
            next(log.messages(**options))


def test_a_log_is_read_to_its_end_however_it_grows_meanwhile(connect: Any, node: Node, space: str) -> None:
    log = connect(address(node)).log(space)
    assert node.call("POST", f"/v1/logs/{space}?split=lines", "1\n" * 1100).status == 201
    messages = log.messages(follow=False)
    assert next(messages).position == 1
    log.append(2)
    assert [message.position for message in messages] == list(range(2, 1101))
