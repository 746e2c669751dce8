"""Prefixes, ranges, orders, counts and ranks, on one node and on six."""

import json
import random
from urllib.parse import urlencode

import pytest

import streams
from commands import Commands
from data_directories import kill
from listing import listed
from maps import MODES, call, configure, count, settled_nodes, store, summary, until_settled
from node import until
from pipelines import fill, metric
from streams import Events

KEYS = [f"k{number:04}" for number in range(2000)]


@pytest.fixture(scope="module", params=[1, 6])
def nodes(request, io):
    with settled_nodes(io, request.param) as nodes:
        yield nodes


def index_bytes(node, map_path):
    return summary(node, map_path).get("index_bytes", 0)


def by_value(node, map_path, order="value", **query):
    return listed(node, map_path, order=order, values="false", **query)


@pytest.mark.parametrize("mode", [*MODES, "checked"])
def test_ranges_and_counts_equal_those_of_a_sorted_list(nodes, map_path, mode):
    generator = random.Random(1)

    def word(length):
        return "".join(generator.choices("ab/ü\U0010ffff", k=length))

    scores = {word(generator.randint(1, 6)): generator.randint(-20, 20) for _ in range(600)}
    configure(nodes[0], map_path, mode="replicated" if mode == "checked" else mode)
    store(nodes[0], map_path, scores)
    configure(nodes[0], map_path, mode=mode)
    orders = {"key": sorted(scores), "-key": sorted(scores, reverse=True),
              "value": sorted(scores, key=lambda key: (scores[key], key)),
              "-value": sorted(scores, key=lambda key: (-scores[key], key))}
    for order, keys in [*orders.items()] * 5:
        query = {"order": order, "prefix": word(generator.randint(0, 2)), "values": "false",
                 "read": generator.choice(["local", "committed", "linearizable"])}
        bounds = {name: generator.randrange(len(keys)) for name in ("after", "before") if generator.random() < 0.5}
        for name, index in bounds.items():
            query[name] = f"{scores[keys[index]]}/{keys[index]}" if "value" in order else keys[index]
        between = keys[bounds.get("after", -1) + 1:bounds.get("before")]
        expected = [key for key in between if key.startswith(query["prefix"])]
        node = generator.choice(nodes)
        assert listed(node, map_path, limit=generator.choice([17, 1000]), **query) == expected, query
        assert count(node, map_path, urlencode(query)) == len(expected), query
    assert sorted(listed(nodes[-1], map_path, prefix="a", limit=7)) == [key for key in orders["key"] if key[0] == "a"]


@pytest.mark.parametrize("mode", MODES)
def test_the_order_follows_every_kind_of_write(nodes, map_path, mode):
    configure(nodes[0], map_path, mode=mode)
    store(nodes[0], map_path, dict(zip("abcde", range(1, 6))))
    for method, target, body, expected in [
        ("GET", "a", None, "abcde"), ("PUT", "a", "9", "bcdea"), ("POST", "b?op=incr&by=5", "", "cdeba"),
        ("POST", "c?op=append", "0", "debac"), ("PUT", "d", "x", "ebac"), ("PUT", "d", "8", "ebdac"),
        ("DELETE", "e", None, "bdac"), ("POST", "f?op=incr", "", "fbdac"), ("POST", "a?op=touch&ttl=1ms", "", "fbdc"),
    ]:
        assert nodes[0].call(method, f"{map_path}/{target}", body).status < 300
        until(lambda expected=expected: all(by_value(node, map_path) == list(expected) for node in nodes), target)
    until(lambda: count(nodes[-1], map_path, "order=value") == 4, "the expired key is not counted")


def test_extreme_numbers_and_long_keys_work_as_cursors(nodes, map_path):
    numbers = ["-1e308", -2**63, 1 - 2**63, "-0.5", 0, "5e-324", "0.1", 2**53, 2**53 + 1, 2**63 - 2, 2**63 - 1, "1e308"]
    scores = {"k" * 1000 + str(99 - index): number for index, number in enumerate(numbers)}
    store(nodes[0], map_path, scores | {"nan": "NaN", "empty": ""})
    assert by_value(nodes[-1], map_path, limit=1) == list(scores)
    assert by_value(nodes[-1], map_path, "-value", limit=1) == list(reversed(scores))
    assert sorted(listed(nodes[-1], map_path, prefix="k" * 1000, limit=1)) == sorted(scores)


@pytest.mark.parametrize("level", ["committed", "linearizable"])
def test_a_listing_misses_no_confirmed_write(nodes, map_path, level):
    for number, key in enumerate(KEYS[:40], 1):
        store(nodes[0], map_path, [key], w="majority")
        query = [{}, {"prefix": "k"}, {"order": "-key"}, {"order": "value", "values": "false"}][number % 4]
        assert sorted(listed(nodes[number % len(nodes)], map_path, read=level, **query)) == KEYS[:number]


def test_a_cursor_in_hash_order_continues_a_prefix_listing(nodes, map_path):
    """Version 0.4.0 returned such cursors for all listings without an order."""
    store(nodes[0], map_path, KEYS)
    first = call(nodes[0], "GET", f"{map_path}?order=hash&prefix=k0&limit=300")
    assert len(first["next"]) == 12
    assert sorted(first["keys"] + listed(nodes[-1], map_path, prefix="k0", after=first["next"])) == KEYS[:1000]


def test_invalid_queries_are_refused(nodes, map_path):
    for query in ("count=maybe", "read=any", "order=hash&count=true", "order=hash&before=a", "order=value&before=a",
                  "after=k", "after=_", "after=_!!"):
        assert nodes[0].call("GET", f"{map_path}?{query}").status == 400, query


def test_an_index_is_built_on_demand_and_freed_with_its_map(nodes, map_path):
    store(nodes[0], map_path, KEYS)
    assert index_bytes(nodes[0], map_path) == 0
    assert sorted(listed(nodes[0], map_path, prefix="k001")) == KEYS[10:20]
    until(lambda: index_bytes(nodes[-1], map_path) > 0, "the index is shown")
    call(nodes[0], "DELETE", f"{map_path}?w=all")
    store(nodes[0], map_path, ["new"])
    until(lambda: index_bytes(nodes[-1], map_path) == 0, "the index is freed")


@pytest.mark.parametrize("mode", ["replicated", "atomic"])
def test_a_watch_starts_with_the_keys_of_its_prefix(nodes, map_path, space, mode):
    configure(nodes[0], map_path, mode=mode)
    store(nodes[0], map_path, KEYS)
    assert count(nodes[0], map_path, "prefix=k&read=committed") == len(KEYS)
    for prefix in "k001", "k", "none":
        with Events(nodes[-1], f"/v1/watch?map={space}&prefix={prefix}") as events:
            keys = [json.loads(event.data)["key"] for event in events.until("mark") if event.event == "put"]
            assert sorted(keys) == [key for key in KEYS if key.startswith(prefix)]
            key = keys[0] if keys else prefix
            store(nodes[0], map_path, [key])
            assert json.loads(events.messages(1)[0])["key"] == key


def test_a_large_prefix_gets_a_numeric_index_that_follows_writes(nodes, map_path):
    scores = {f"{game}/{number:04}": number * 7919 % 10007 for game in "ab" for number in range(4000)}
    store(nodes[0], map_path, scores)
    for node in nodes:
        assert len(listed(node, map_path, prefix="a/", order="key", read="committed")) == 4000
    before = index_bytes(nodes[0], map_path)
    for change in ({"a/0001": -1}, {"a/new": -2, "b/new": -3, "a/0001": 20000}):
        store(nodes[0], map_path, change)
        scores |= change
        expected = sorted((key for key in scores if key.startswith("a/")), key=scores.get)
        assert by_value(nodes[-1], map_path, prefix="a/", read="committed") == expected
        until(lambda: index_bytes(nodes[0], map_path) > before, "the prefix is indexed")


def test_a_log_is_read_from_its_end(nodes, space):
    path = f"/v1/logs/{space}"

    def positions(query):
        return [message["position"] for message in call(nodes[-1], "GET", f"{path}?{query}")["messages"]]

    assert positions("from=-5") == []
    call(nodes[0], "POST", f"{path}?split=lines&w=all", "".join(f"{number}\n" for number in range(1, 101)))
    assert positions("from=-3") == positions("from=-3&wait=1h") == [98, 99, 100]
    assert positions("from=-50&limit=2") == [51, 52]
    assert positions(f"from={-2**63}&limit=1") == [1]
    assert Commands(nodes[-1])("log", "tail", space, "--last", "2", "--once") == "99\n100\n"
    with Events(nodes[-1], f"{path}?from=-1") as events:
        assert events.messages(1) == ["100"]
        call(nodes[0], "POST", path, "101")
        assert events.messages(1) == ["101"]
    with Events(nodes[-1], f"{path}?from=-1", last_id="97") as events:
        assert events.messages(1) == ["98"]
    call(nodes[0], "PUT", path, '{"keep":{"messages":2}}')
    assert positions("from=-50") == [100, 101]


def test_the_keys_command_selects_ranges(nodes, map_path, space):
    store(nodes[0], map_path, {"a": 3, "b": 10, "c": 1, "d": "text"})
    for options, expected in {
        "--after a --before d": "b c", "--reverse --limit 3": "d c b", "--reverse --after c": "b a",
        "--by-value": "c a b", "--by-value --reverse --limit 1": "b", "--read linearizable": "a b c d",
        "--count": "4", "--count --after a": "3", "--count --by-value --reverse --before 1/c": "2",
    }.items():
        assert Commands(nodes[-1])("keys", "--map", space, *options.split()).split() == expected.split(), options


def test_an_index_counts_as_memory_and_yields_it_to_data(start, map_path):
    node, generator = start("--cores", "1", memory="32MiB"), random.Random(1)
    keys = sorted(generator.randbytes(200).hex() for _ in range(5000))
    store(node, map_path, keys)
    before = metric(node, "kvd_memory_used_bytes")
    assert listed(node, map_path, order="key") == keys
    assert metric(node, "kvd_memory_used_bytes") - before > index_bytes(node, map_path) / 2 > 0
    fill(node, "/filler", b"v" * 10_000)
    assert index_bytes(node, map_path) == 0
    assert listed(node, map_path, order="-key") == keys[::-1]
    assert count(node, map_path, f"before={keys[1234]}") == 1234
    assert call(node, "DELETE", f"{map_path}?prefix=a")["deleted"] == sum(key[0] == "a" for key in keys)


@pytest.mark.extended
def test_evicted_keys_leave_the_index(start, map_path):
    node = start("--cores", "2", "--evict", "lru", memory="32MiB")
    for first in range(0, len(KEYS), 40):
        store(node, map_path, dict.fromkeys(KEYS[first:first + 40], "v" * 25_000))
        assert count(node, map_path, "prefix=k") > 0
    until(lambda: listed(node, map_path, order="key") == sorted(listed(node, map_path)) != KEYS, "the orders agree")


@pytest.mark.extended
def test_listings_are_complete_while_nodes_join_and_fail(io, map_path):
    with streams.nodes(io, 3) as (nodes, start):
        until_settled(nodes)
        store(nodes[0], map_path, KEYS)

        def has_owners(owners):
            for level in "local", "linearizable":
                assert listed(nodes[0], map_path, order="key", read=level) == KEYS
                assert count(nodes[1], map_path, f"prefix=k1&read={level}") == 1000
            return len({each["owner"] for each in call(nodes[0], "GET", "/v1/ring")["partitions"]}) == owners

        for owners in 4, 5, 6:
            start(is_ready=False)
            until(lambda owners=owners: has_owners(owners), "the new node owns partitions", 40)
        until_settled(nodes)
        kill(nodes[2:3])
        until(lambda: has_owners(5), "the failover is complete", 40)


def test_the_cursor_of_the_longest_key_fits_into_a_request(start):
    node = start()
    names = ["k" * 16_380 + letter for letter in "ab"]
    assert [node.call("PUT", f"/v1/maps/long/{name}", "v").status for name in names] == [201, 201]
    first = node.call("GET", "/v1/maps/long?prefix=k&limit=1").json()
    second = node.call("GET", f"/v1/maps/long?prefix=k&after={first['next']}").json()
    assert sorted(first["keys"] + second["keys"]) == names
