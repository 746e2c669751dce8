"""Deleting prefixes, maps and logs, on one node and on six. Whatever is deleted is freed."""

import json
from functools import partial
from itertools import cycle
from urllib.parse import quote

import pytest

import streams
from commands import Commands, with_tokens
from data_directories import kill, stop
from http1 import request
from listing import listed
from maps import MODES, call, configure, count, settled_nodes, store, summary
from node import until
from pipelines import metric, statuses
from streams import Events

MATCHING = [f"a/{number:04}" for number in range(1500)]
OTHERS = ["a", "a.", "a0", "b"]
SIZES = [1, pytest.param(6, marks=pytest.mark.extended)]


@pytest.fixture(scope="module", params=[1, 6])
def nodes(request, io):
    with settled_nodes(io, request.param) as nodes:
        yield nodes


def keys(node, map_path):
    return sorted(listed(node, map_path, read="linearizable"))


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def send_all(node, method, targets, body=None, depth=100):
    assert set(statuses(node, (request(method, target, body) for target in targets), depth)) <= {200, 201, 204}


@pytest.mark.parametrize("mode", MODES)
def test_deleting_a_prefix_keeps_other_keys_and_the_settings(nodes, map_path, mode):
    settings = configure(nodes[0], map_path, mode=mode, ttl="1h")
    store(nodes[0], map_path + "x", MATCHING[:1])
    store(nodes[0], map_path, MATCHING + OTHERS, w="majority")
    assert call(nodes[-1], "DELETE", f"{map_path}?prefix=a/") == {"deleted": len(MATCHING), "next": None}
    assert call(nodes[-1], "DELETE", f"{map_path}?prefix=a/") == {"deleted": 0, "next": None}
    assert keys(nodes[0], map_path) == OTHERS and keys(nodes[0], map_path + "x") == MATCHING[:1]
    assert call(nodes[0], "GET", map_path)["settings"] == settings


def test_deleting_a_map_removes_its_settings_and_the_keys_of_all_modes(nodes, map_path):
    empty = call(nodes[0], "GET", map_path)
    for mode in MODES:
        configure(nodes[0], map_path, mode=mode, ttl="1h")
        store(nodes[0], map_path, OTHERS)
    assert call(nodes[-1], "DELETE", f"{map_path}?w=all") == {"deleted": len(MODES) * len(OTHERS), "next": None}
    assert [call(node, "GET", map_path) for node in nodes] == [empty] * len(nodes)
    assert summary(nodes[0], map_path) is None
    for mode in MODES:
        configure(nodes[0], map_path, mode=mode)
        assert keys(nodes[0], map_path) == []


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("query", ["limit=30", "limit=30&prefix=a/"])
def test_a_limited_deletion_continues_at_any_node(nodes, map_path, mode, query):
    configure(nodes[0], map_path, mode=mode)
    store(nodes[0], map_path, MATCHING[:100])
    counts, after = [], ""
    while after is not None:
        result = call(nodes[len(counts) % len(nodes)], "DELETE", f"{map_path}?{query}&after={quote(after)}")
        counts.append(result["deleted"])
        after = result["next"]
    assert counts == [30, 30, 30, 10] and keys(nodes[0], map_path) == []


def test_a_map_is_not_deleted_by_accident(nodes, map_path, space):
    node, kvd = nodes[0], Commands(nodes[0])
    store(node, map_path, OTHERS)
    for suffix in ("/", "//", "/?prefix=a", "?prefix=", "?prefix", "?prefix=a&prefix=", "?prefx=a", "?key=a",
                   "?before=b", "?after=a", "?limit=0", "?count=true"):
        assert node.call("DELETE", map_path + suffix).status in (400, 404, 405), suffix
    assert node.call("DELETE", map_path, '{"prefix":"a"}').status == 400
    node.call("POST", "/v1/batch", json.dumps([{"op": "delete", "map": space, "key": ""}]))
    assert "kvd map --delete" in kvd.error("del", node.url + map_path)
    for arguments in ([node.url + map_path + "/"], [map_path[1:]], ["", "--map", space],
                      ["--prefix", "", "--map", space]):
        assert kvd.run("del", *arguments).returncode != 0, arguments
    assert kvd.run("map", space, "--delete", "--ttl", "1h").returncode != 0
    assert keys(node, map_path) == OTHERS


@pytest.mark.parametrize("query", ["", "?prefix=a/"])
def test_a_pipelined_deletion_removes_earlier_writes_and_keeps_later_ones(nodes, map_path, query):
    puts = [request("PUT", f"{map_path}/{key}", b"v") for key in MATCHING[:80]]
    results = statuses(nodes[0], [*puts[:40], request("DELETE", map_path + query), *puts[40:]])
    assert results == [201] * 40 + [200] + [201] * 40
    assert keys(nodes[-1], map_path) == MATCHING[40:80]


def test_watchers_see_each_deleted_key(nodes, map_path, space):
    store(nodes[0], map_path, MATCHING[:200] + OTHERS)
    with Events(nodes[-1], f"/v1/watch?map={space}") as events:
        events.until("mark")
        for query, expected in ("?prefix=a/", MATCHING[:200]), ("", OTHERS):
            call(nodes[0], "DELETE", map_path + query)
            assert sorted(json.loads(events.until("delete")[-1].data)["key"] for _ in expected) == expected


@pytest.mark.parametrize("query", ["", "?prefix=a"])
def test_workers_check_each_deletion(nodes, map_path, query):
    store(nodes[0], map_path, ["accepted", "at-risk"])
    settings = configure(nodes[0], map_path, mode="checked")
    with nodes[0].connect() as client:
        nodes[-1].call("GET", f"{map_path}?handle=write&wait=200ms")
        client.send(request("DELETE", map_path + query))
        for _ in range(2):
            job = call(nodes[-1], "GET", f"{map_path}?handle=write&wait=10s")
            assert job["removes"]
            verdict = {} if job["key"] == "accepted" else {"status": 422, "reply": "Still in use."}
            assert nodes[-1].call("POST", f"{map_path}?done={job['ticket']}", json.dumps(verdict)).status < 300
        response = client.response()
    assert response.status == 422 and b"Still in use." in response.body
    assert keys(nodes[0], map_path) == ["at-risk"] and call(nodes[0], "GET", map_path)["settings"] == settings


@pytest.mark.parametrize("size", SIZES)
def test_a_prefix_needs_the_write_role_and_a_map_the_admin_role(io, tmp_path, size):
    roles = {"r" * 16: "read {}", "w" * 16: "write {}", "a" * 16: "admin {}", "s" * 16: "admin {} shop"}
    tokens, admin = "\n".join(line.format(token) for token, line in roles.items()), bearer("a" * 16)
    with with_tokens(partial(streams.nodes, io, size), tmp_path, tokens) as (nodes, _):
        for target, expected in {"m?prefix=a": [403, 200, 200, 403], "m": [403, 403, 200, 403],
                                 "m?after=3": [403, 403, 200, 403], "default": [403, 403, 200, 403],
                                 "shop": [403, 403, 200, 200]}.items():
            name = target.partition("?")[0]
            puts = json.dumps([{"op": "put", "map": name, "key": key, "value": "v"} for key in MATCHING[:50]])
            for node, headers, status in zip(cycle(nodes), [{}, *map(bearer, roles)], [401, *expected]):
                assert all(each["status"] < 300 for each in node.call("POST", "/v1/batch", puts, admin).json())
                assert node.call("DELETE", f"/v1/maps/{target}", headers=headers).status == status, target
                left = nodes[-1].call("GET", f"/v1/maps/{name}?count=true&read=linearizable", headers=admin).json()
                assert left["count"] == (0 if status == 200 and "after" not in target else 50), target


def test_commands_delete_prefixes_and_maps(nodes, map_path, space):
    kvd = Commands(nodes[-1])
    configure(nodes[0], map_path, ttl="1h")
    store(nodes[0], map_path, MATCHING[:25] + OTHERS)
    assert "25 keys" in kvd("del", "--map", space, "--prefix", "a/", "--dry-run")
    assert kvd("del", "--map", space, "--prefix", "a/") == "25 keys deleted\n"
    assert kvd.json("map", space, "--delete") == [{"deleted": len(OTHERS)}]
    until(lambda: summary(nodes[0], map_path) is None, "the map is gone")


@pytest.mark.extended
@pytest.mark.parametrize(("method", "body"), [("DELETE", None), ("PUT", b"{}")])
def test_deleted_and_reset_maps_do_not_count_toward_the_limit(nodes, map_path, method, body):
    for group in range(11):
        paths = [f"{map_path}-{group}-{number}" for number in range(100)]
        send_all(nodes[0], "PATCH", paths, b'{"ttl":"1h"}', depth=10)
        send_all(nodes[-1], method, paths, body, depth=10)


# MARK: Logs


def churn_logs(node, name, total=6000):
    """Each partition keeps the record of one deleted log. Only the logs that are deleted later are freed."""
    paths = [f"/v1/logs/{name}-{number}" for number in range(total)]
    send_all(node, "POST", paths, b"old")
    send_all(node, "DELETE", paths)
    return paths


def until_logs_are_freed(nodes):
    """For nodes without other data."""
    until(lambda: all(metric(node, "kvd_keys") <= 1100 for node in nodes), "deleted logs are freed", 30, every=0.1)


def messages(page):
    return [(message["position"], message["value"]) for message in page["messages"]]


@pytest.mark.parametrize("size", SIZES)
def test_readers_of_a_freed_log_get_a_reset_and_readers_of_a_new_log_do_not(io, size):
    with settled_nodes(io, size) as nodes:
        writer, reader = nodes[0], nodes[-1]
        paths = [f"/v1/logs/log{number}" for number in range(8)]
        send_all(writer, "POST", paths[:4], b"old")
        churn_logs(writer, "first")
        send_all(writer, "POST", paths[4:], b"old")
        cursors = {path: call(reader, "GET", f"{path}?ids=cursor")["cursor"] for path in paths}
        send_all(writer, "DELETE", paths)
        churn_logs(writer, "second", 3000)
        until_logs_are_freed(nodes)
        for path, cursor in cursors.items():
            assert call(reader, "GET", f"{path}?from={cursor}").get("reset"), path
            with Events(reader, path, last_id=cursor) as events:
                call(writer, "POST", f"{path}?split=lines", "a\nb\n")
                assert [event.event for event in events.until("message")].count("reset") == 1
            page = call(reader, "GET", f"{path}?from={cursor}")
            assert page["reset"] and messages(page) == [(1, "a"), (2, "b")]
            with Events(reader, f"{path}-new") as events:
                events.until("mark")
                call(writer, "POST", f"{path}-new", "a")
                assert "reset" not in [event.event for event in events.until("message")]


@pytest.mark.extended
@pytest.mark.parametrize("end", [stop, kill])
def test_deleted_data_does_not_return_after_a_restart(site, map_path, end):
    nodes = site.start(0, 1, 2, arguments=("--expect", "3"))
    paths = churn_logs(nodes[0], "room")[-50:]
    until_logs_are_freed(nodes)
    send_all(nodes[0], "POST", [f"{path}?sync=true" for path in paths], b"new")
    configure(nodes[0], map_path, mode="atomic")
    store(nodes[0], map_path, MATCHING)
    call(nodes[0], "DELETE", f"{map_path}?sync=true")
    end(nodes)
    node, *_ = site.start(0, 1, 2, arguments=("--expect", "3"))
    assert [f"/v1/logs/{log['name']}" for log in call(node, "GET", "/v1/logs")["logs"]] == paths
    assert [messages(call(node, "GET", path)) for path in paths] == [[(1, "new")]] * len(paths)
    assert summary(node, map_path) is None
    configure(node, map_path, mode="atomic")
    assert count(node, map_path) == 0


# MARK: Leaks

LIFECYCLES = {
    "key": [("PUT", "/{}", b"1"), ("DELETE", "/{}", None)],
    "prefix": [("PUT", "/{}/k", b"1"), ("DELETE", "/v1/maps/default?prefix={}/", None)],
    "indexed map": [("PUT", "/v1/maps/{}/k", b"1"), ("GET", "/v1/maps/{}?order=value", None),
                    ("DELETE", "/v1/maps/{}", None)],
    "missing map": [("GET", "/v1/maps/{}?order=key", None)],
    "log": [("POST", "/v1/logs/{}", b"1"), ("DELETE", "/v1/logs/{}", None)],
    "log with limits": [("PUT", "/v1/logs/{}", b'{"keep":{"age":"1h"}}'), ("POST", "/v1/logs/{}", b"1"),
                        ("DELETE", "/v1/logs/{}", None)],
    "log without messages": [("PUT", "/v1/logs/{}", b'{"keep":{"age":"1h"}}'), ("DELETE", "/v1/logs/{}", None)],
    "missing log": [("GET", "/v1/logs/{}?wait=1ms", None)],
}


@pytest.mark.extended
@pytest.mark.parametrize("kind", LIFECYCLES)
def test_names_that_are_gone_take_no_memory(start, kind):
    node = start("--cores", "1", memory="32MiB")

    def heap_after(numbers):
        for first in numbers[::100]:
            for method, target, body in LIFECYCLES[kind]:
                send_all(node, method, [target.format(f"{first + number:0180}") for number in range(100)], body)
        until(lambda: metric(node, "kvd_log_live_bytes") < 320 << 10, "the records are freed", 30, every=0.1)
        return metric(node, 'kvd_memory_bytes{kind="other"}')

    before = heap_after(range(20_000))
    assert heap_after(range(20_000, 40_000)) - before < 3 << 20
    assert call(node, "GET", "/v1/logs")["logs"] == []


@pytest.mark.extended
@pytest.mark.timeout(300)
def test_names_that_are_gone_leave_no_records_on_six_nodes(io):
    with settled_nodes(io, 6) as nodes:
        for kind, steps in enumerate(LIFECYCLES.values()):
            names = [f"{kind}{number:0180}" for number in range(1500 if "logs" in steps[0][1] else 200)]
            for node, (method, target, body) in zip(nodes, steps):
                send_all(node, method, map(target.format, names), body, depth=20)
        until_logs_are_freed(nodes)
        for node in nodes:
            assert call(node, "GET", "/v1/logs")["logs"] == []
            assert [(each["name"], each["keys"]) for each in call(node, "GET", "/v1/maps")["maps"]] == [("default", 0)]


@pytest.mark.parametrize("query", ["&", "&w=1", "w=1&", "w=1&&limit=5"])
def test_an_empty_parameter_does_not_delete_the_map(node, map_path, query):
    assert node.call("PUT", f"{map_path}/k", b"v").status == 201
    assert node.call("DELETE", f"{map_path}?{query}").status == 400
    assert node.call("DELETE", f"{map_path}?{query}&prefix=k").json()["deleted"] == 1
