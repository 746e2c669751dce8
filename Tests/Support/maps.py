"""Fills and inspects maps, on one node or on a cluster with more nodes than copies."""

import json
from contextlib import contextmanager

import streams
from node import until

MODES = ["replicated", "atomic", "cache"]


def until_settled(nodes):
    """Waits until all partitions have their copies and final owners. A cache loses keys when its owners change."""
    def is_settled(node):
        ring = node.call("GET", "/v1/ring").json()["partitions"]
        return len({each["owner"] for each in ring}) == len(nodes) and all(
            each["state"] == "active" and [each["owner"]] == each["replicas"][:1]
            and set(each["synced"]) == set(each["replicas"]) for each in ring)

    until(lambda: all(map(is_settled, nodes)), "the cluster has settled", 60, every=0.2)


@contextmanager
def settled_nodes(io, count, *arguments, **options):
    with streams.nodes(io, count, *arguments, **options) as (nodes, _):
        until_settled(nodes)
        yield nodes


def call(node, method, target, body=None):
    """The JSON of a response that must be successful."""
    response = node.call(method, target, body)
    assert response.status in (200, 201), (target, response.body)
    return response.json()


def configure(node, map_path, **settings):
    return call(node, "PATCH", map_path, json.dumps(settings))["settings"]


def store(node, map_path, values, w="all"):
    """Writes the values of a dictionary, or 1 for each key of a list. By default, all copies have them afterwards."""
    if call(node, "GET", f"{map_path}?count=true")["settings"]["mode"] == "cache":
        w = "1"
    pairs = values.items() if isinstance(values, dict) else ((key, 1) for key in values)
    puts = [{"op": "put", "map": map_path.rpartition("/")[2], "key": key, "value": str(value)} for key, value in pairs]
    for first in range(0, len(puts), 1000):
        results = call(node, "POST", f"/v1/batch?w={w}", json.dumps(puts[first:first + 1000]))
        assert not (failed := [result for result in results if result["status"] >= 300]), failed[0]


def count(node, map_path, query="read=linearizable"):
    return call(node, "GET", f"{map_path}?count=true&{query}")["count"]


def summary(node, map_path):
    """The map's element of /v1/maps, or None."""
    name = map_path.rpartition("/")[2]
    return next((each for each in call(node, "GET", f"/v1/maps?prefix={name}")["maps"] if each["name"] == name), None)
