"""The Python library falls back to what released servers offer."""

import asyncio

import pytest

import kvd
from python_client import Proxy, address, lose_next_write, session_keys


def test_the_library_works_with_released_servers(connect, start, released):
    async def burst():
        async with kvd.AsyncClient(proxy.address, timeout=60) as kv:
            return await asyncio.gather(*(kv.map("m").increment("n") for _ in range(600)))

    node = start("--cores", "1", binary=released)
    values, wanted = connect(address(node)).map("bytes", kvd.BYTES), {"a/b": b"\xff", "_": b"", "k": b'"\n'}
    values.set_many(wanted)
    values.set("../x", b"x")
    assert values.get_many([*wanted, "none"]) == wanted and values.get("_") == b"" and values.get("../x") == b"x"
    with pytest.raises(kvd.ConditionFailedError) as caught:
        values.set("a/b", b"", condition="absent")
    assert caught.value.code == "condition-failed" and values.delete_many(wanted) == 3
    with Proxy(node) as proxy:
        lose_next_write(proxy)
        assert sorted(asyncio.run(burst())) == list(range(1, 601))
    version = node.call("GET", "/").json()["version"]
    assert version >= "0.4" or max(sequence - floor for _, sequence, floor in session_keys(proxy)) < 256
    if version >= "0.4":
        values.configure(mode="atomic")
        assert values.configure(evict=False).mode == "atomic"
        with Proxy(node) as proxy:
            sessions = connect(proxy.address).map("sessions", kvd.BYTES)
            sessions.set("large", bytes(10_000))
            assert sessions.get("large", touch=60) == bytes(10_000) and len(session_keys(proxy)) == 1
