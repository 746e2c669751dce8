"""A power failure that overlaps with the restart of a node."""

import pytest

from data_directories import is_serving, kill, put, values, write
from node import until
from preloads import compile_library

OPTIONS = {"every": "off", "arguments": ("--expect", "3")}


def members(node):
    return node.call("GET", "/v1/cluster").json()["members"]


@pytest.mark.extended
def test_a_majority_resumes_after_a_power_failure_that_follows_a_rejoin(site, tmp_path_factory):
    """The node that rejoins has a slow disk, so its copies are in memory long before they are in its journal."""
    slow_disk = {"LD_PRELOAD": compile_library("slow_disk", tmp_path_factory.mktemp("library"))}
    crashed, *others = nodes = site.start(0, 1, 2, **OPTIONS)
    for number in range(100):
        put(crashed, f"/large{number}", bytes(100_000))
    write(crashed, "synced", query="?sync=true")
    site.until_keepers(0, 1, 2)
    kill([crashed])
    until(lambda: any(member["state"] == "down" for member in members(others[0])), "the node is down", 20)
    rejoined, = site.start(0, environment=slow_disk, **OPTIONS)
    until(lambda: [member["partitions"] > 200 for member in members(rejoined)] == [True] * 3,
          "the node has taken its partitions back", 40)
    kill([rejoined, *nodes])
    nodes = site.start(0, 1, is_ready=False, **OPTIONS)
    until(lambda: all(map(is_serving, nodes)), "two of three nodes resume without the operator", 40)
    assert values(nodes[0]) == {"synced"}
