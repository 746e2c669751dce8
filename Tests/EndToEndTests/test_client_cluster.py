"""KVClient, the Swift library, on a network of its own: it finds the nodes, and goes on with those that it reaches."""

import pytest

from names import NameServer
from programs import Counter
from timing import within

HOSTS = 7


def test_a_program_finds_the_nodes_and_disturbs_no_founding(network, cluster, programs):
    program = Counter(network.hosts[-1], programs)
    nodes = cluster.start(network.hosts[:3], "--expect", "3")
    cluster.until_one(nodes)
    program.goes_on(nodes[0])
    assert len(cluster.view(nodes[0])["members"]) == 3
    program.end(nodes[0])
    nobody = network.hosts[-1].run([programs / "client-checks", "", "find", "another"])
    assert nobody.stdout.startswith('Not done: No node of the cluster "another" was found'), nobody


def test_a_program_finds_nodes_on_another_port_and_group(network, cluster, programs):
    cluster.start(network.hosts[:1], "--discovery", "multicast", "--discovery-port", "4099",
                  "--multicast-group", "239.192.0.7")
    result = network.hosts[-1].run([programs / "client-checks", "", "find-in-group", "239.192.0.7"])
    assert result.stdout == "found\n", result


@pytest.mark.extended
def test_a_program_outlives_all_nodes_that_it_was_started_with(network, cluster, programs):
    old = cluster.start(network.hosts[:3])
    cluster.until_one(old)
    program = Counter(network.hosts[-1], programs, old[0].host.address)
    program.goes_on(old[0])
    new = cluster.start(network.hosts[3:6])
    cluster.until_one([*old, *new])
    for node in old:
        node.process.terminate()
        node.process.wait(30)
        program.goes_on(new[0])
    assert within(program.end(new[0]), 8000)


def test_owners_that_cannot_be_reached_are_asked_through_others(network, cluster, programs):
    """As from outside a network of containers, whose addresses lead nowhere."""
    nodes = cluster.start(network.hosts[:3])
    cluster.until_one(nodes)
    for node in nodes[1:]:
        network.cut(network.hosts[-1], node.host, only="tcp")
    program = Counter(network.hosts[-1], programs, nodes[0].host.address)
    program.goes_on(nodes[0])
    assert within(program.end(nodes[0]), 1000)


def test_a_name_may_take_long_to_look_up(network, cluster, programs):
    node, = cluster.start(network.hosts[:1])
    with NameServer(network.hosts[1], network.hosts[-1:], after_dead=True) as server:
        server.names["kvd.test"] = [node.host.address]
        program = Counter(network.hosts[-1], programs, "kvd.test")
        program.goes_on(node)
        program.end(node)


def test_a_long_value_crosses_a_slow_network(network, cluster, programs):
    """It takes three seconds, in which the node has nothing to say."""
    node, = cluster.start(network.hosts[:1])
    network.slow(node.host, "8mbit")
    try:
        result = network.hosts[-1].run([programs / "client-checks", node.host.address, "put", "3000000"])
    finally:
        network.slow(node.host)
    assert result.returncode == 0 and "Lost the connection" not in result.stderr, result
    assert node.call("GET", "/long").body == b"x" * 3_000_000
