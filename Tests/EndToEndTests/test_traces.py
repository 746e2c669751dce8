"""What an operator can see afterwards: changes in the logs of all replicas, and dead nodes in /health."""

import pytest

from node import until
from streams import nodes


def changes(node, key):
    return [event for event in node.events if event.get("type") in ("SAVE", "DELETE") and event["key"] == key]


def until_replicated(node):
    def is_replicated():
        partitions = node.call("GET", "/v1/ring").json()["partitions"]
        return all(len(one["synced"]) == 3 and one["owner"] == one["replicas"][0] for one in partitions)
    until(is_replicated, "all replicas are in sync", 30)


def test_the_owner_and_the_replicas_log_each_change(io):
    with nodes(io, 3, "--log-level", "debug") as (cluster, _):
        until_replicated(cluster[0])
        by_name = {f"n{number + 1}": node for number, node in enumerate(cluster)}
        for key, value in ("small", b"x"), ("large", b"x" * 500_000):
            owner = cluster[0].call("GET", f"/v1/ring?map=shop&key={key}").json()["owner"]
            entry = min(by_name.keys() - {owner})
            revision = by_name[entry].call("PUT", f"/v1/maps/shop/{key}?w=all", value).header("etag").strip('"')
            assert by_name[entry].call("DELETE", f"/v1/maps/shop/{key}?w=all").status == 204
            for name, node in by_name.items():
                def lines(node=node, key=key):
                    return [event for event in changes(node, key) if "role" in event]
                until(lambda: len(lines()) >= 2, f"{name} logs both changes")
                sender, role = (entry, "owner") if name == owner else (owner, "replica")
                assert [(line["type"], line["map"], line["role"]) for line in lines()] == [
                    ("SAVE", "shop", role), ("DELETE", "shop", role)]
                # An owner doesn't remember the sender of a write that had to wait, as a cluster's first one may.
                assert {line["from"] for line in lines()} - {None} == {sender}
                assert lines()[0]["revision"] == revision


@pytest.mark.extended
def test_health_names_a_dead_node_after_its_removal(io):
    with nodes(io, 3, limits={"evictAfter": 1000}) as (cluster, start):
        def health(node=cluster[0]):
            answer = node.call("GET", "/health")
            return answer.json() if answer.status == 200 else {"nodes": {}}

        leaver = start()
        leaver.stop()
        until(lambda: sorted(health()["nodes"]) == ["n2", "n3"], "a node that left in good health is forgotten", 20)
        victim = start()
        # While copies move to the new node, w=all may get 503.
        until(lambda: cluster[0].call("PUT", "/quiet?w=all", "x").status == 201, "all copies have a write", 20)
        victim.process.kill()
        for node in cluster[:3]:
            until(lambda node=node: health(node)["nodes"].get("n5", {}).get("state") == "removed", "it is removed", 30)
        assert health()["status"] == "healthy" and cluster[0].is_ready()
        assert health()["nodes"]["n5"]["status"] == "Unhealthy"
        assert health()["nodes"]["n5"]["removed_seconds_ago"] < 60
        # Above level debug, changes aren't logged.
        assert not [event for node in cluster for event in changes(node, "quiet")]
