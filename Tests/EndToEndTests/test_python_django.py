"""The cache backend of the Python library, with Django's cache API and its sessions."""

import asyncio
import datetime
import os
import subprocess
import sys

import pytest
import requests
from django.core.cache import CacheHandler

import kvd
from node import ROOT, free_port, until
from python_client import Proxy, address


@pytest.fixture
def cache(node, space):
    return CacheHandler({"default": {"BACKEND": "kvd.django.KVCache", "LOCATION": [address(node)], "TIMEOUT": 100,
                                     "OPTIONS": {"map": space, "timeout": 20}}})["default"]


@pytest.fixture
def stored(node, space):
    with kvd.Client(address(node)) as kv:
        yield kv.map(space, kvd.BYTES)


@pytest.mark.parametrize("value", [None, True, 0, -5, 2**80, "5", b"\x80", 1.5, {"day": datetime.date(2000, 1, 1)}])
def test_values_keep_their_type(cache, value):
    cache.set("a", value)
    assert cache.set_many({"b": value}) == [] and cache.has_key("a")
    for found in cache.get("a", "default"), cache.get_many(["b", "missing"])["b"], cache.get_or_set("a", "default"):
        assert (found, type(found)) == (value, type(value))


def test_keys_are_added_versioned_and_deleted(cache):
    assert cache.add("k", 1) and not cache.add("k", 2) and cache.add("k", 3, version=2)
    assert (cache.get("k"), cache.get("k", version=2), cache.get("missing", "default")) == (1, 3, "default")
    assert cache.incr_version("k", version=2) == 3 and cache.get("k", version=3) == 3
    assert cache.delete("k") and not cache.delete("k") and "k" not in cache
    cache.set_many({1: "a", 2: "b"})
    cache.delete_many([1])
    assert cache.get_many([1, 2]) == {2: "b"}


def test_timeouts(cache, stored):
    cache.set("k", "v")
    assert 90 < stored.entry(":1:k").ttl <= 100
    assert cache.touch("k", 1000) and stored.entry(":1:k").ttl > 900
    assert cache.touch("k", None) and stored.entry(":1:k").ttl is None and cache.get("k") == "v"
    assert not cache.touch("missing") and not cache.touch("missing", None)
    for expire in [lambda: cache.set("k", 1, 0), lambda: cache.set_many({"k": 1}, -1), lambda: cache.touch("k", 0)]:
        cache.set("k", "v", None)
        expire()
        assert "k" not in cache
    assert cache.add("k", 1, 0) and "k" not in cache


def test_a_value_that_is_too_large_to_edit_can_be_touched(cache, stored):
    cache.set("k", bytes(2 << 20))
    assert cache.touch("k", 1000) and stored.entry(":1:k").ttl > 900


def test_counters_are_atomic_and_keep_their_timeout(cache, stored):
    async def count():
        await cache.aset_many({"n": 0})
        await asyncio.gather(*(cache.aincr("n") for _ in range(20)))
        return await cache.aget_many(["n"])

    assert asyncio.run(count()) == {"n": 20} and cache.decr("n", 25) == -5 and stored.entry(":1:n").ttl
    cache.set("text", "1")
    for key, error in ("missing", ValueError), ("text", TypeError):
        with pytest.raises(error):
            cache.incr(key)


def test_clear_empties_only_the_map_of_the_cache(cache, stored, node, key):
    node.call("PUT", key, "kept")
    cache.set_many({number: number for number in range(1500)})
    cache.clear()
    assert not list(stored.keys()) and node.call("GET", key).body == b"kept"


@pytest.mark.parametrize("options, level", [({}, b"linearizable"), ({"read": "local"}, b"local")])
def test_reads_see_the_writes_of_other_processes_unless_that_is_turned_off(node, space, options, level):
    with Proxy(node) as proxy:
        cache = CacheHandler({"default": {"BACKEND": "kvd.django.KVCache", "LOCATION": proxy.address,
                                          "OPTIONS": {"map": space, **options}}})["default"]
        assert (cache.get("k"), cache.has_key("k"), cache.get_many(["k"])) == (None, False, {})
        assert b"".join(proxy.requests).count(b"read=" + level) == 3


def test_the_servers_of_the_example_share_their_sessions(node):
    def is_up(url):
        try:
            return requests.get(url, timeout=10).status_code == 401
        except requests.ConnectionError:
            return False

    hosts = [f"127.0.0.1:{free_port()}" for _ in range(2)]
    environment = {**os.environ, "KVD_NODES": address(node), "PYTHONPATH": str(ROOT / "Clients/python/src")}
    servers = [subprocess.Popen([sys.executable, ROOT / "Examples/sessions/web.py", "runserver", "--noreload", host],
                                env=environment) for host in hosts]
    try:
        first, second = (f"http://{host}" for host in hosts)
        until(lambda: is_up(first) and is_up(second), "both servers are up", 30, every=0.1)
        with requests.Session() as browser:
            browser.post(first + "/login", "ada")
            assert [browser.get(url).text for url in (second, first)] == [
                f"Hello, ada. This is visit {number}.\n" for number in (1, 2)]
            cookies = browser.cookies.get_dict()
            browser.post(second + "/logout")
        assert requests.get(first, cookies=cookies, timeout=10).status_code == 401
    finally:
        for server in servers:
            server.kill()
            server.wait()
