"""A retried write with an idempotency key returns its first result, whatever has happened since."""

import json

import pytest

from node import until

HOSTS = 3
APPEND_MESSAGE = 13
LOG = "/v1/logs/orders"


def send(node, name, method, target, body=b"", headers=None):
    response = until(lambda: (one := node.call(method, target, body, {"Idempotency-Key": name, **(headers or {})})
                              ).status < 500 and one, "the key has an owner", 20)
    return response.status, response.header("etag"), response.header("location"), response.body


def append_frame(node):
    with node.host.inside(node.frames) if node.host else node.frames() as wire:
        result = wire.one(APPEND_MESSAGE, b"orders", b"frame", once=b"frame")
    return result.status, result.revision, result.value


def appends(node):
    return [send(node, "one", "POST", LOG, b"a"), send(node, "many", "POST", LOG + "?split=lines", b"b\nc\nd"),
            append_frame(node)]


@pytest.mark.parametrize("deletions_before", [0, 2])
def test_appends_keep_their_positions_after_the_log_is_deleted(start, deletions_before):
    node = start()
    for _ in range(deletions_before):
        node.call("POST", LOG, b"earlier")
        node.call("DELETE", LOG)
    first = appends(node)
    assert [first[0][2], first[1][2], first[2][2]] == [LOG + "/1", LOG + "/2", (5).to_bytes(8, "little")]
    for _ in range(2):
        assert node.call("DELETE", LOG).status == 204
        assert appends(node) == first
        assert node.call("POST", LOG, b"later").json()["position"] == 1


def test_appends_keep_their_revisions_after_the_log_is_trimmed(start):
    node = start()
    first = appends(node)
    node.call("POST", LOG, b"later")
    node.call("PUT", LOG, b'{"keep":{"messages":1}}')
    assert node.call("GET", LOG).json()["first"] == 6
    assert appends(node) == first


def test_a_retry_cannot_change_how_the_body_is_split(start):
    node = start()
    assert send(node, "k", "POST", LOG, b"a\nb")[0] == 201
    assert send(node, "k", "POST", LOG + "?split=lines", b"a\nb")[0] == 422


def test_a_retried_deletion_of_a_log_is_marked_as_replayed(start):
    node = start()
    node.call("POST", LOG, b"a")
    responses = [node.call("DELETE", LOG, None, {"Idempotency-Key": "k"}) for _ in range(2)]
    assert [(one.status, one.header("idempotency-replayed")) for one in responses] == [(204, None), (204, "true")]


def test_positions_survive_a_restart_from_the_data_directory(start, tmp_path):
    node = start("--data-dir", str(tmp_path), "--cluster", tmp_path.name)
    node.call("POST", LOG, b"earlier")
    node.call("DELETE", LOG)
    first = send(node, "k", "POST", LOG, b"a")
    node.call("DELETE", LOG)
    node.stop()
    node = start("--data-dir", str(tmp_path), "--cluster", tmp_path.name)
    assert send(node, "k", "POST", LOG, b"a")[2] == first[2] == LOG + "/1"
    assert node.call("GET", LOG).json()["messages"] == []


def writes(node, name):
    """One write of each kind, to the log and to an atomic map."""
    key, old = f"/v1/maps/{name}/k", {"Prefer": "return=representation"}
    batch = [{"op": op, "map": name, "key": "n"} for op in ("incr", "get")]
    requests = [
        ("POST", key + "?op=incr&by=4"), ("POST", key + "?op=append", b"2"), ("POST", key + "?op=touch&ttl=1h"),
        ("PUT", key, b'{"a":1}', old), ("POST", key + "?op=incr&at=/a"), ("PUT", key + "?at=/b", b"2"),
        ("PATCH", key, b'{"c":3}', {"Content-Type": "application/merge-patch+json"}), ("DELETE", key + "?at=/b"),
        ("PUT", key, b"x", {"If-None-Match": "*"}), ("DELETE", key, b"", old), ("DELETE", key),
        ("POST", "/v1/batch?atomic=true", json.dumps(batch)), ("POST", "/v1/batch", json.dumps(batch[:1])),
        ("PUT", LOG, b'{"keep":{"messages":9}}'), ("DELETE", LOG)]
    return appends(node) + [send(node, f"write-{index}", *request) for index, request in enumerate(requests)]


def test_results_are_the_same_through_any_node_and_after_a_failover(cluster):
    nodes = cluster.start_in_step()
    owner = nodes[0].call("GET", "/v1/ring").json()["partitions"][append_frame(nodes[0])[1][0]]["owner"]

    def has_same_owner(name):
        assert nodes[0].call("PUT", f"/v1/maps/{name}", b'{"mode":"atomic"}').status == 200
        return nodes[0].call("GET", f"/v1/ring?map={name}&key=k").json()["owner"] == owner

    name = next(filter(has_same_owner, (f"bank{number}" for number in range(100))))
    first = writes(nodes[0], name)
    for node in nodes:
        assert writes(node, name) == first
    cluster.kill(next(node for node in nodes if cluster.status(node)["node"]["name"] == owner))
    for node in cluster:
        assert writes(node, name) == first
