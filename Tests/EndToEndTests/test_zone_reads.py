"""A default read on a node without a copy stays in the node's zone."""

import pytest

from frames import GET, PUT, operation
from node import until
from zones import start_in_zones

HOSTS = 4


@pytest.fixture
def nodes(cluster):
    """n1 and n2 share a zone, so each lacks about half of the partitions."""
    cluster.cores = 2
    return start_in_zones(cluster, "aabc")


def remote_keys(node, count):
    """Keys that n2 has a copy of, and that a node in another zone owns."""
    rings = {f"/key{n}": node.call("GET", f"/v1/ring?key=key{n}").json() for n in range(200)}
    keys = [key for key, ring in rings.items() if "n1" not in ring["synced"] and ring["owner"] in ("n3", "n4")]
    assert len(keys) >= count
    return keys[:count]


def until_read_in_zone(node, key):
    """Only a replica marks its response as stale."""
    return until(lambda: (response := node.call("GET", key)).header("kvd-stale") == "replica" and response,
                 "the replica in the zone serves the read")


def test_default_reads_use_the_replica_in_the_zone_and_others_the_owner(nodes):
    small, large = remote_keys(nodes[0], 2)
    for key, value in ((small, b"v"), (large, b"v" * 300_000)):
        revision = nodes[0].call("PUT", key, value).header("etag").strip('"')
        assert until_read_in_zone(nodes[0], key).body == value
        for query in ("read=committed", "read=linearizable", f"min-revision={revision}", "wait=1s"):
            response = nodes[0].call("GET", f"{key}?{query}")
            assert (response.body, response.header("kvd-stale")) == (value, None), query
        location = nodes[0].call("GET", f"{key}?redirect=true").header("location")
        assert location in [node.url + key for node in nodes[2:]]


def test_a_read_does_not_overtake_an_unconfirmed_write(nodes):
    for key in remote_keys(nodes[0], 10):
        assert nodes[0].call("PUT", f"{key}?w=all", "old").status == 201
        until_read_in_zone(nodes[0], key)
        name = key[1:].encode()
        with nodes[0].host.inside(nodes[0].frames) as connection:
            connection.takes_stale = True
            _, read = connection.ask(operation(PUT, name, b"new"), operation(GET, name))
        assert read.record.value == b"new"


def test_a_client_reads_its_own_writes_while_the_replica_lags(cluster, nodes):
    keys = remote_keys(nodes[0], 20)
    for key in keys:
        assert nodes[0].call("PUT", f"{key}?w=all", "old").status == 201
    until_read_in_zone(nodes[0], keys[0])
    for node in nodes[2:]:
        cluster.network.cut(nodes[1].host, node.host, only="tcp")
    for key in keys:
        until(lambda key=key: nodes[0].call("PUT", key, "new").status == 200, "the key is written", 30)
    for key in keys:
        with nodes[0].connect() as connection:
            assert connection.call("GET", key).body == b"new"
