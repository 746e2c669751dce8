"""A synced request that changes nothing still waits until the state that it found is on disk."""

import json

import pytest

from data_directories import get, kill, put
from maps import call, configure, store, until_settled
from node import until
from queues import Queue

KEYS = [f"a/{number}" for number in range(40)]
MAP = "/v1/maps/m"

each_size = pytest.mark.parametrize("size", [1, 3])


def restart(site, size):
    """Kills all nodes, if there are any, and starts them."""
    kill(site.started)
    nodes = site.start(*range(size), arguments=["--expect", str(size)])
    until_settled(nodes)
    return nodes[0]


def create(site, size):
    """A new cluster that has confirmed a synced write, so that its disks are in use."""
    node = restart(site, size)
    put(node, "/first?sync=true", b"v")
    return node


def batch(node, operation, query=""):
    body = [{"op": operation, "map": "m", "key": key} | ({"value": "v"} if operation == "put" else {}) for key in KEYS]
    until(lambda: all(result["status"] in (200, 201, 204, 404)
                      for result in call(node, "POST", f"/v1/batch{query}", json.dumps(body))), "it is confirmed", 30)


@pytest.mark.extended
@each_size
@pytest.mark.parametrize(("mode", "query"), [
    ("replicated", "prefix=a/&"), ("atomic", "prefix=a/&"), ("replicated", ""), ("atomic", "")])
def test_keys_that_a_synced_deletion_did_not_find_stay_deleted(site, size, mode, query):
    node = create(site, size)
    if mode == "atomic":
        configure(node, MAP, mode=mode)
    batch(node, "put", "?sync=true")
    batch(node, "delete")
    assert call(node, "DELETE", f"{MAP}?{query}sync=true") == {"deleted": 0, "next": None}
    node = restart(site, size)
    configure(node, MAP, mode=mode)
    assert {get(node, f"{MAP}/{key}") for key in KEYS} == {404}


def test_the_first_synced_refusal_after_a_recovery_appends_a_record(site):
    """Otherwise a second recovery could prefer a log with a later epoch, which lacks the reason for the refusal."""
    def write(node):
        return int(node.call("PUT", "/k?sync=true", b"v").etag.strip('"').split("-")[2])

    before = write(create(site, 3))
    node = restart(site, 3)
    assert [node.call("PUT", "/k?sync=true", b"v", {"If-None-Match": "*"}).status for _ in range(2)] == [412, 412]
    assert write(node) == before + 2


@each_size
def test_a_deletion_in_a_synced_map_is_synced(site, size):
    node = create(site, size)
    batch(node, "put", "?sync=true")
    batch(node, "delete")
    configure(node, MAP, sync=True)
    assert call(node, "DELETE", f"{MAP}?prefix=a/")["deleted"] == 0
    node = restart(site, size)
    assert {get(node, f"{MAP}/{key}") for key in KEYS} == {404}


@pytest.mark.extended
@each_size
@pytest.mark.parametrize(("method", "path", "body", "status"), [
    ("DELETE", MAP, None, 200), ("PUT", MAP, '{"ttl":"2h"}', 200), ("DELETE", "/v1/logs/l", None, 404),
    ("DELETE", "/v1/logs/l?group=g", None, 404)])
def test_a_repetition_with_sync_makes_the_first_request_durable(site, size, method, path, body, status):
    def state():
        return call(node, "GET", MAP)["settings"], call(node, "GET", "/v1/logs")["logs"]

    node = create(site, size)
    call(node, "PUT", f"{MAP}?sync=true", '{"ttl":"1h"}')
    call(node, "PUT", "/v1/logs/l?group=g&sync=true")
    before = state()
    assert node.call(method, path, body).status < 300
    expected = state()
    assert node.call(method, path + "?&"["?" in path] + "sync=true", body).status == status
    node = restart(site, size)
    assert state() == expected != before


@each_size
def test_a_waiting_write_that_is_denied_has_synced_the_cause(site, size):
    node = create(site, size)
    queue = Queue(node).configure(timeout="1h")
    queue.add([1], sync="true")
    assert len(queue.take()) == 1
    assert node.call("PUT", "/lock?ttl=1h", "held").status == 201
    assert queue.take(sync="true") == []
    assert node.call("PUT", "/lock?ttl=1h&wait=1ms&sync=true", "late", {"If-None-Match": "*"}).status == 412
    node = restart(site, size)
    assert (get(node, "/lock"), queue.at(node).take()) == (b"held", [])


def test_without_data_directories_a_synced_deletion_is_refused_even_if_it_finds_nothing(start):
    node = start()
    store(node, "/v1/maps/other", ["k"])
    assert [node.call("DELETE", f"{MAP}?{query}sync=true").status for query in ("", "prefix=a&")] == [409, 409]
    configure(node, MAP, sync=True)
    assert call(node, "DELETE", MAP) == {"deleted": 0, "next": None}
