"""Replicas rebuild edited and relayed values from deltas."""

import json
import os
import re

import pytest

import pipelines
from http1 import request
from maps import settled_nodes
from node import until


@pytest.fixture(scope="module")
def nodes(io):
    with settled_nodes(io, 3, memory="128MiB") as started:
        yield started


def total(nodes, metric):
    return sum(int(re.search(rf"\n{metric} (\d+)", node.call("GET", "/metrics").body.decode())[1]) for node in nodes)


@pytest.mark.parametrize("size", [600, 20_000, 1_000_000])
def test_edits_reach_all_copies_as_deltas(nodes, key, size):
    document = {"a": os.urandom(size // 4).hex(), "n": 9, "z": os.urandom(size // 4).hex()}
    assert nodes[0].call("PUT", f"{key}?w=all", json.dumps(document, separators=(",", ":"))).status == 201
    before = total(nodes, "kvd_deltas_total")
    edits = [("op=incr&at=/n", b""), ("op=touch&ttl=1h", b""), ("op=incr&at=/n&by=-5", b""), ("op=append", b"\n")]
    for index, (query, body) in enumerate(edits):
        assert nodes[index % 3].call("POST", f"{key}?{query}&w=all", body).status == 200
    for node in nodes:
        assert node.call("GET", key).body.decode() == json.dumps({**document, "n": 5}, separators=(",", ":")) + "\n"
    assert (total(nodes, "kvd_deltas_total") - before, total(nodes, "kvd_delta_failures_total")) == (2 * len(edits), 0)


def test_a_patch_of_distant_fields_is_a_delta(nodes, key):
    document = {"version": 9, "a": os.urandom(30_000).hex(), "n": 1, "z": os.urandom(20_000).hex(), "updated": "then"}
    assert nodes[0].call("PUT", f"{key}?w=all", json.dumps(document, separators=(",", ":"))).status == 201
    before, patch = total(nodes, "kvd_deltas_total"), {"version": 10, "n": 1000, "updated": "now"}
    headers = {"Content-Type": "application/merge-patch+json"}
    assert nodes[0].call("PATCH", f"{key}?w=all", json.dumps(patch), headers).status == 200
    assert [node.call("GET", key).json() for node in nodes] == [document | patch] * 3
    assert (total(nodes, "kvd_deltas_total") - before, total(nodes, "kvd_delta_failures_total")) == (2, 0)


def test_concurrent_edits_reach_the_slower_copy_as_deltas_too(nodes, key):
    def append_to(targets):
        edits = [request("POST", f"{path}?op=append", b"!") for path in targets]
        assert set(pipelines.statuses(nodes[0], edits)) == {200}
        values = {path: value + b"!" * (done + targets).count(path) for path in targets}
        until(lambda: all(node.call("GET", path).body == values[path] for node in nodes for path in values),
              "all copies have the edits")
        done.extend(targets)

    paths, value, done = [f"{key}-{number}" for number in range(48)], os.urandom(600_000), []
    assert set(pipelines.put_all(nodes[0], [f"{path}?w=all" for path in paths], value)) == {201}
    before = total(nodes, "kvd_deltas_total")
    append_to(paths)
    assert total(nodes, "kvd_deltas_total") - before == 2 * len(paths)
    # Of one key's edits, the owner may free some before they are sent.
    append_to(paths[:1] * 100)
    assert total(nodes, "kvd_delta_failures_total") == 0


@pytest.mark.parametrize("size", [600, 20_000, 500_000])
def test_a_relayed_value_is_not_sent_back(nodes, key, size):
    # The first record of a partition's stream is always whole.
    assert nodes[0].call("PUT", f"{key}?w=all", b"").status == 201
    before = total(nodes, "kvd_deltas_total")
    for node in nodes:
        value = os.urandom(size)
        revision = node.call("PUT", key, value).header("etag").strip('"')
        assert all(each.call("GET", f"{key}?min-revision={revision}").body == value for each in nodes)
    assert (total(nodes, "kvd_deltas_total") - before, total(nodes, "kvd_delta_failures_total")) == (2, 0)
