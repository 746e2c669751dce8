"""The Python library together with features of the language and its runtime."""

import asyncio
import enum

import pytest

import kvd
from python_client import address, background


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
