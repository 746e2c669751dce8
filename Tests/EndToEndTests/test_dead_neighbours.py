"""Datagrams that wait for ARP must not delay those to running nodes."""

import errno
import socket

import pytest

from node import lasts

HOSTS = 3


@pytest.mark.extended
@pytest.mark.both_backends
@pytest.mark.parametrize("peer", ["0.0.0.0:3100", "[::]:3100"])
def test_dead_join_addresses_cost_no_datagram(cluster, network, peer):
    dead = [f"{network.subnet}.{number}:3100-3109" for number in range(100, 112)]
    join = ",".join(dead + [host.address for host in network.hosts])
    options = "--peer", peer, "--discovery", "off"
    # A node founds no cluster while most of its --join addresses are silent.
    nodes = cluster.start(network.hosts[:1], *options)
    nodes += cluster.start(network.hosts[1:], *options, "--join", join, is_ready=False)
    cluster.until_one(seconds=30)
    lasts(4)  # longer than the kernel waits for ARP
    for node in nodes:
        assert cluster.metric(node, "kvd_cluster_datagrams_dropped_total") == 0
        assert node.call("PUT", f"/{node.host}", "v").status == 201
    # The port is still exclusive.
    with network.hosts[0].inside(lambda: socket.socket(type=socket.SOCK_DGRAM)) as other:
        with pytest.raises(OSError) as refusal:
            other.bind(("0.0.0.0", 3100))
        assert refusal.value.errno == errno.EADDRINUSE
