"""In a map with `lease`, keys expire only if their clients could have renewed them."""

import json
import signal

import pytest

import streams
from data_directories import Site, kill, stop
from maps import call, configure, count, settled_nodes, until_settled
from node import Node, lasts, until
from queues import owner

MAP = "/v1/maps/services"
KEYS = [f"{MAP}/s{number}" for number in range(24)]
extended = pytest.mark.extended


def register(node: Node, query: str) -> None:
    assert {node.call("PUT", f"{key}?{query}", "up").status for key in KEYS} == {201}


def renew(node: Node, key: str, ttl: str) -> int:
    def attempt() -> int | None:
        status = node.call("POST", f"{key}?op=touch&ttl={ttl}", b"").status
        return status if status < 500 else None

    return until(attempt, "the cluster takes writes", 30)


def check_survival(node: Node) -> None:
    """All keys have survived, and those that are not renewed still expire."""
    assert [key for key in KEYS[:12] if renew(node, key, "1h") >= 300] == []
    assert count(node, MAP) == 24
    until(lambda: count(node, MAP) == 12, "the other keys expire", 20, every=0.2)


@pytest.mark.parametrize("size, paused", [(3, 2), *(
    pytest.param(*each, marks=extended) for each in [(3, 3), (6, 4), (1, 1)])])
def test_keys_outlive_a_time_without_a_majority(io: str, size: int, paused: int) -> None:
    with settled_nodes(io, size) as nodes:
        configure(nodes[0], MAP, lease=True, ttl="4s")
        register(nodes[0], "ttl=3s&w=all")
        for node in nodes[:paused]:
            node.send_signal(signal.SIGSTOP)
        lasts(4)
        for node in nodes[:paused]:
            node.send_signal(signal.SIGCONT)
        check_survival(nodes[-1])


def test_only_the_keys_of_a_failed_owner_get_more_time(io: str) -> None:
    with settled_nodes(io, 3) as nodes:
        configure(nodes[0], MAP, lease=True, ttl="1m")
        victim = next(node for node in nodes if call(node, "GET", "/")["status"] != "goose")
        other = next(node for node in nodes if node is not victim)
        affected = [key for key in KEYS if owner(nodes, key) is victim]
        register(other, "ttl=1s")
        kill([victim])
        lasts(1.5)
        assert affected and all(renew(other, key, "1h") < 300 for key in affected)
        until(lambda: count(other, MAP) == len(affected), "the other keys expire")


@extended
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("is_crash", [True, False])
def test_keys_outlive_a_restart(site: Site, size: int, is_crash: bool) -> None:
    nodes = site.start(*range(size), arguments=("--expect", str(size)))
    until_settled(nodes)
    configure(nodes[0], MAP, lease=True, ttl="4s")
    register(nodes[0], "sync=true")
    (kill if is_crash else stop)(nodes)
    lasts(5)
    check_survival(site.start(*range(size), arguments=("--expect", str(size)))[0])


@extended
def test_a_planned_handover_adds_no_time(io: str) -> None:
    with settled_nodes(io, 4) as nodes:
        configure(nodes[0], MAP, lease=True, ttl="1h")
        register(nodes[0], "ttl=5s")
        stop(nodes[-1:])
        until(lambda: count(nodes[0], MAP) == 0, "all keys expire", 15, every=0.2)


def test_watchers_see_arrivals_and_expiry_but_no_renewals(io: str) -> None:
    with settled_nodes(io, 3) as nodes:
        configure(nodes[0], MAP, lease=True, ttl="1m")
        with streams.Events(nodes[1], "/v1/watch?map=services") as events:
            events.until("mark")
            changes = ((each.event, json.loads(each.data).get("key")) for each in events if each.event != "mark")
            register(nodes[0], "w=all")
            assert {next(changes) for _ in KEYS} == {("put", f"s{n}") for n in range(24)}
            for ttl in "1m", "1m", "100ms":
                assert all(renew(nodes[2], key, ttl) < 300 for key in KEYS)
            assert {next(changes) for _ in KEYS} == {("expire", f"s{n}") for n in range(24)}
        until(lambda: {node.call("GET", key).status for node in nodes for key in KEYS} == {404}, "no copy has a key")


def test_bad_lease_settings_change_nothing(node: Node, map_path: str) -> None:
    before = configure(node, map_path, lease=True)
    for body in '{"lease":"x"}', '{"mode":"cache"}':
        node.call("PATCH", map_path, body).problem(400)
    assert configure(node, map_path) == before
    assert "lease" not in configure(node, map_path, lease=None)


def pause(node: Node, seconds: float) -> None:
    node.send_signal(signal.SIGSTOP)
    lasts(seconds)
    node.send_signal(signal.SIGCONT)


def test_an_edit_keeps_the_grace_of_a_key(io: str) -> None:
    with settled_nodes(io, 1) as (node,):
        configure(node, MAP, lease=True, ttl="1h")
        edits = [("POST", "op=incr", ""), ("POST", "op=append", "1"), ("PUT", "renew=false&ttl=1s", "2")]
        for key in KEYS[:3]:
            node.call("PUT", f"{key}?ttl=1500ms", "1")
        pause(node, 2)
        for key, (method, query, body) in zip(KEYS, edits):
            assert node.call(method, f"{key}?{query}", body).status == 200
            assert int((node.call("GET", key).header("kvd-ttl") or "0").removesuffix("ms")) > 3_000_000


def test_a_lone_node_notices_a_pause_that_ends_before_the_expiry(io: str) -> None:
    with settled_nodes(io, 1, "--cores", "1") as (node,):
        configure(node, MAP, lease=True, ttl="1h")
        node.call("PUT", f"{KEYS[0]}?ttl=1500ms", "up")
        node.call("PUT", "/clock?ttl=1600ms", "")
        pause(node, 1)
        until(lambda: node.call("GET", "/clock").status == 404, "the time to live has passed")
        assert node.call("GET", KEYS[0]).status == 200
