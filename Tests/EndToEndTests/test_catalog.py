"""The lists of maps and logs, and the usage of all nodes."""

import json
import signal

import pytest

from node import until
from streams import nodes

DEFAULTS = {"replicas": None, "mode": "replicated", "ttl": "0ms", "history": 0}
SUMMARIZE = 28


def write(node, method, target, body=None):
    answer = node.call(method, target, body)
    assert answer.status < 300, answer.body


def put_all(node, keys):
    """Writes (map, key) pairs in one batch."""
    operations = [{"op": "put", "map": name, "key": key, "value": "1"} for name, key in keys]
    assert {result["status"] for result in node.call("POST", "/v1/batch", json.dumps(operations)).json()} <= {200, 201}


def fill(node, name, count):
    put_all(node, [(name, f"k{number}") for number in range(count)])


def get(node, target, headers=None):
    answer = node.call("GET", target, headers=headers)
    assert answer.status == 200, answer.body
    return answer.json()


def sizes(node, query=""):
    return {entry["name"]: entry["keys"] for entry in get(node, f"/v1/maps?{query}")["maps"]}


def names(node, kind, query="", headers=None):
    """The names on all pages."""
    found, after = [], ""
    while after is not None:
        page = get(node, f"/v1/{kind}?{query}&after={after}", headers)
        found += [entry["name"] for entry in page[kind]]
        after = page["next"]
    return found


class TestMaps:
    def test_a_new_node_has_only_the_default_map(self, start):
        node = start()
        assert get(node, "/v1/maps") == {
            "maps": [{"name": "default", "keys": 0, "settings": DEFAULTS, "bytes": 0, "evictions": 0}],
            "next": None, "warnings": []}
        assert get(node, "/v1/logs") == {"logs": [], "next": None, "warnings": []}
        fill(node, "default", 30)
        fill(node, "other", 5)
        # A log's settings and idempotency keys are stored like keys, but aren't any.
        write(node, "PUT", "/v1/logs/events", '{"keep":{"messages":5}}')
        assert node.call("POST", "/v1/logs/events", "x", {"Idempotency-Key": "once"}).status == 201
        assert sizes(node) == {"default": 30, "other": 5}

    def test_counts_follow_writes_deletions_and_expiry(self, node):
        fill(node, "count", 300)
        fill(node, "count", 200)
        write(node, "PUT", "/v1/maps/count/large", b"x" * 100_000)
        assert sizes(node, "prefix=count") == {"count": 301}
        write(node, "DELETE", "/v1/maps/count/k7")
        write(node, "PUT", "/v1/maps/count/k8?ttl=1ms", "x")
        write(node, "PUT", "/v1/maps/count-brief/k?ttl=1ms", "x")
        until(lambda: sizes(node, "prefix=count") == {"count": 299}, "expired keys and empty maps are gone")

    def test_a_map_with_settings_is_listed_until_they_are_reset(self, node):
        write(node, "PUT", "/v1/maps/configured", '{"ttl":"1h"}')
        assert get(node, "/v1/maps?prefix=configured")["maps"] == [
            {"name": "configured", "keys": 0, "settings": {**DEFAULTS, "ttl": "1h"}, "bytes": 0, "evictions": 0}]
        write(node, "PUT", "/v1/maps/configured", "{}")
        assert sizes(node, "prefix=configured") == {}

    def test_only_the_keys_of_the_current_mode_count(self, node):
        modes = {"replicated": 3, "atomic": 5, "cache": 7}
        for mode, count in modes.items():
            write(node, "PUT", "/v1/maps/modal", json.dumps({"mode": mode}))
            fill(node, "modal", count)
            assert sizes(node, "prefix=modal") == {"modal": count}
        write(node, "PUT", "/v1/maps/modal", '{"mode":"checked"}')
        assert sizes(node, "prefix=modal") == {"modal": 3}

    @pytest.mark.parametrize("limit, padding", [(7, 0), (1000, 190)], ids=["by limit", "by size"])
    def test_pages_have_each_map_once_with_its_full_count(self, start, limit, padding):
        node = start("--cores", "2")
        expected = {f"p{number:03}{'x' * padding}": 1 + number % 4 for number in range(500 if padding else 40)}
        put_all(node, [(name, f"k{key}") for name, count in expected.items() for key in range(count)])
        pages = [get(node, f"/v1/maps?prefix=p&limit={limit}")]
        while pages[-1]["next"]:
            pages.append(get(node, f"/v1/maps?prefix=p&limit={limit}&after={pages[-1]['next']}"))
        assert len(pages) > 1 and all(len(page["maps"]) <= limit for page in pages)
        assert [(entry["name"], entry["keys"]) for page in pages for entry in page["maps"]] == list(expected.items())

    def test_too_many_maps_cause_a_warning_until_they_are_deleted(self, start):
        node = start("--cores", "1")
        put_all(node, [(f"m{number}", "k") for number in range(4097)])
        assert "more than 4096 maps" in get(node, "/v1/maps?limit=1")["warnings"][0]
        write(node, "DELETE", "/v1/maps/m4096/k")
        assert get(node, "/v1/maps?limit=1")["warnings"] == []

    @pytest.mark.parametrize("target, cause", [
        ("/v1/maps?limit=0", "limit"), ("/v1/logs?limit=1001", "limit"), ("/v1/maps?limit=x", "limit"),
        ("/v1/logs?order=key", "order"), ("/v1/usage?node=n1", "node")])
    def test_a_bad_query_is_named(self, node, target, cause):
        assert cause in node.call("GET", target).problem(400)["detail"]

    def test_clients_of_the_binary_protocol_are_refused(self, wire):
        assert wire.one(SUMMARIZE, b"-", bytes(133), page=(0, 1024, 0, 1, 1)).status == 400


class TestLogs:
    def test_sizes_and_limits(self, node):
        write(node, "POST", "/v1/logs/sized?split=lines", "a\nb\nc\nd\ne\n")
        write(node, "PUT", "/v1/logs/sized-empty", '{"keep":{"age":"1h","bytes":"1MiB"}}')
        sized, empty = get(node, "/v1/logs?prefix=sized")["logs"]
        assert 5 < sized.pop("bytes") < 500
        assert sized == {"name": "sized", "messages": 5, "first": 1, "last": 5, "keep": {}}
        assert empty == {"name": "sized-empty", "messages": 0, "bytes": 0, "first": 1, "last": 0,
                         "keep": {"age": "1h", "bytes": 1 << 20}}
        write(node, "PUT", "/v1/logs/sized", '{"keep":{"messages":2}}')
        sized = get(node, "/v1/logs?prefix=sized")["logs"][0]
        assert (sized["messages"], sized["first"], sized["last"], sized["keep"]) == (2, 4, 5, {"messages": 2})

    def test_a_deleted_log_is_gone_until_it_restarts(self, node):
        write(node, "POST", "/v1/logs/deleted?split=lines", "a\nb\n")
        write(node, "DELETE", "/v1/logs/deleted")
        assert names(node, "logs", "prefix=deleted") == []
        write(node, "POST", "/v1/logs/deleted", "c")
        [log] = get(node, "/v1/logs?prefix=deleted")["logs"]
        assert (log["messages"], log["first"], log["last"]) == (1, 1, 1)

    @pytest.mark.extended
    def test_more_logs_than_one_slice_examines(self, start):
        node = start("--cores", "1")
        expected = [f"l{number:04}" for number in range(5000)]
        for name in expected:
            write(node, "POST", f"/v1/logs/{name}", "x")
        assert names(node, "logs") == expected


def test_a_token_sees_only_its_maps_and_logs(start, tmp_path):
    admin, shop = "admin-token-0123456789", "shop-token-0123456789"
    files = {"--token-file": f"admin {admin}\nread {shop} shop- cart\n", "--cluster-key-file": "k" * 32}
    for flag, text in files.items():
        (tmp_path / flag).write_text(text)
        (tmp_path / flag).chmod(0o600)
    node = start(*(word for flag in files for word in (flag, str(tmp_path / flag))))
    everything, limited = ({"Authorization": f"Bearer {token}"} for token in (admin, shop))
    for name in ("carts", "secret", "shop", "shop-a", "shop-b", "users"):
        assert node.call("PUT", f"/v1/maps/{name}/k", "x", everything).status == 201
        assert node.call("POST", f"/v1/logs/{name}", "x", everything).status == 201
    for kind in ("maps", "logs"):
        assert node.call("GET", f"/v1/{kind}").status == 401
        assert "secret" in names(node, kind, headers=everything)
        assert names(node, kind, "limit=1", limited) == ["carts", "shop-a", "shop-b"]
        assert names(node, kind, "prefix=s", limited) == ["shop-a", "shop-b"]
        assert names(node, kind, "prefix=shop-b", limited) == ["shop-b"]
        assert get(node, f"/v1/{kind}?prefix=u", limited) == {kind: [], "next": None, "warnings": []}
    assert node.call("GET", "/v1/usage").status == 401


def until_replicated(node, copies):
    def is_replicated():
        return sum(member["replicas"] for member in get(node, "/v1/cluster")["members"]) == copies * 1024
    until(is_replicated, "all replicas are in sync", 30)


def usage(node):
    return {entry["name"]: entry for entry in get(node, "/v1/usage")["nodes"]}


class TestCluster:
    LOGS = [f"log{number}" for number in range(10)]

    def test_every_node_counts_each_key_once_also_while_one_is_down(self, io):
        with nodes(io, 3) as (cluster, _):
            until_replicated(cluster[0], 3)
            write(cluster[0], "PUT", "/v1/maps/cache", '{"mode":"cache"}')
            for node in cluster:
                until(lambda node=node: "cache" in sizes(node), "the settings have arrived")
            for name, count in ("default", 100), ("users", 500), ("cache", 20):
                fill(cluster[0], name, count)
            for number in range(20):
                assert cluster[1].call("GET", f"/v1/maps/cache/k{number}").status == 200
            for name in self.LOGS:
                write(cluster[1], "POST", f"/v1/logs/{name}?w=all", "x")
            for node in cluster:
                until(lambda node=node: not node.call("GET", "/v1/maps").header("kvd-stale"), "all owners reply")
                assert sizes(node) == {"cache": 20, "default": 100, "users": 500}
                assert names(node, "logs", "limit=3") == self.LOGS

            before = usage(cluster[0])
            assert sorted(before) == ["n1", "n2", "n3"]
            assert all(0 < node["memory_used"] < node["memory_limit"] == 64 << 20 for node in before.values())
            for _ in range(50):
                assert cluster[2].call("GET", "/k1").status == 200
            after = usage(cluster[0])
            assert {name: after[name]["reads"] - before[name]["reads"] for name in after} == {
                "n1": 0, "n2": 0, "n3": 50}

            # The request is sent before anybody knows that the node has stopped responding.
            cluster[2].send_signal(signal.SIGSTOP)
            page = get(cluster[0], "/v1/maps?prefix=users")
            assert (page["maps"][0]["keys"], page["warnings"]) == (500, [])
            # A replica shows a message once it knows that a majority has it, which may take until the failover.
            until(lambda: names(cluster[1], "logs") == self.LOGS, "all logs are listed")
            assert get(cluster[0], "/v1/usage")["missing"] == ["n3"]

    def test_partitions_without_a_reachable_replica_cause_a_warning(self, io):
        with nodes(io, 3, "--replicas", "1") as (cluster, _):
            until_replicated(cluster[0], 1)
            fill(cluster[0], "users", 300)
            until(lambda: sizes(cluster[1])["users"] == 300, "all keys are counted")
            cluster[2].send_signal(signal.SIGSTOP)
            page = get(cluster[0], "/v1/maps?prefix=users")
            assert 0 < page["maps"][0]["keys"] < 300
            assert "partitions have no reachable replica" in page["warnings"][0]
