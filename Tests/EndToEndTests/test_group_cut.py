"""A cut between two pairs of five nodes. Each pair has most copies of some partitions, and the fifth reaches all."""

import time

import pytest

from node import lasts, until
from partial_faults import RECOVERY_SECONDS
from writers import Writers

# The last host is the client's.
HOSTS = 6


@pytest.mark.extended
@pytest.mark.timeout(180)
@pytest.mark.parametrize("bridge_role", ["leader", "follower"])
def test_the_node_that_reaches_both_pairs_serves_every_key(cluster, network, bridge_role):
    *hosts, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "5")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    until(lambda: all(member["voter"] for member in cluster.view(nodes[0])["members"]), "all nodes vote", 20)
    leader = cluster.goose(nodes)
    bridge, *others = sorted(nodes, key=lambda node: (node is leader) != (bridge_role == "leader"))
    with Writers(client, nodes) as writers:
        until(lambda: writers.serving(0) == nodes, "all nodes serve", 30, every=0.1)
        network.split([node.host for node in others[:2]], [node.host for node in others[2:]])
        lasts(RECOVERY_SECONDS)
        recovered = time.monotonic()
        until(lambda: writers.serving(recovered) == [bridge], "only the fifth node serves", 30, every=0.1)
        assert cluster.view(bridge)["partitions"]["stalled"] == 0
        network.heal()
        until(lambda: writers.serving(recovered) == nodes, "all nodes serve again", 60, every=0.1)
    assert writers.lost(bridge) == []
