"""TLS between the nodes of a cluster that has a key."""

import random
import socket
import threading
from contextlib import contextmanager

import pytest

from certificates import Authority, https, metrics
from frames import Closed, hello
from load import Load
from node import until
from replaced import Replaced

HOSTS = 4
ETH_P_ALL = 3


@pytest.fixture
def key_option(tmp_path):
    (tmp_path / "key").write_text("the key of this cluster")
    return ["--cluster-key-file", str(tmp_path / "key")]


def links(node):
    """The numbers of a node's encrypted and plain connections with other nodes."""
    with node.connect() as connection:
        samples = metrics(connection)
    return samples["kvd_tls_links"], samples["kvd_tls_plain_links"]


def are_encrypted(nodes):
    return all(encrypted >= len(nodes) - 1 and plain == 0 for encrypted, plain in map(links, nodes))


@contextmanager
def capture(hosts):
    """Collects the packets on the interfaces of these hosts of the test's own network."""
    def listen():
        tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
        tap.bind(("eth0", 0))
        tap.settimeout(0.1)
        return tap

    def collect(tap):
        with tap:
            while not is_over.is_set():
                try:
                    packets.append(tap.recv(1 << 17))
                except TimeoutError:
                    pass

    packets, is_over = [], threading.Event()
    threads = [threading.Thread(target=collect, args=[host.inside(listen)]) for host in hosts]
    for thread in threads:
        thread.start()
    try:
        yield packets
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


@pytest.mark.parametrize("mode", ["required", "off"])
def test_captured_traffic_has_no_key_or_value(cluster, key_option, mode):
    """Clients use each host's loopback interface, so only what nodes send is captured. `off` proves the search."""
    hosts = cluster.network.hosts[:3]
    with capture(hosts) as packets:
        nodes = cluster.start(hosts, "--expect", "3", "--link-tls", mode, *key_option)
        cluster.until_in_step(nodes)
        for number in range(30):
            value = b"secret-value" * (20_000 if number % 10 == 0 else 1)
            assert nodes[number % 3].call("PUT", f"/secret-key-{number}", value).status == 201
            assert nodes[(number + 1) % 3].call("GET", f"/secret-key-{number}?read=linearizable").body == value
        until(lambda: sum(map(len, packets)) > 700_000, "the values were captured")
    found = [text for text in (b"secret-key", b"secret-value") if any(text in packet for packet in packets)]
    assert len(found) == (2 if mode == "off" else 0), found


def test_nodes_with_several_cores_relay_and_replicate_large_values(cluster, key_option):
    cluster.cores = 2
    nodes = cluster.start(cluster.network.hosts[:3], "--expect", "3", *key_option, memory="256MiB")
    cluster.until_in_step(nodes)
    for number in range(6):
        value = random.Random(number).randbytes(1_000_000 + number)
        assert nodes[number % 3].call("PUT", f"/k{number}", value).status == 201
        assert all(node.call("GET", f"/k{number}?read=linearizable").body == value for node in nodes)
    until(lambda: all(cluster.metric(node, "kvd_links_up") == 4 for node in nodes), "each core has its links")
    assert are_encrypted(nodes)


@pytest.mark.parametrize("mode, reason", [("required", "requires TLS"), ("optional", "^cluster ")])
def test_a_plain_node_is_rejected_unless_links_are_optional(start, key_option, mode, reason):
    node = start(*key_option, "--link-tls", mode)
    with node.frames(greet=False) as connection, pytest.raises(Closed, match=reason):
        connection.send(hello(b"s" * 16, role=2))
        connection.receive()
    with node.frames() as client:
        assert client.put(b"k", b"v").status == 201


def test_nodes_in_different_steps_of_a_key_rotation_encrypt_their_links(io, tmp_path):
    with Replaced(io, tmp_path) as cluster:
        cluster.found(1, "old", "new")
        cluster.start(*cluster.keys("new", "old"))
        cluster.until_one()
        cluster.check()
        until(lambda: are_encrypted(cluster.nodes), "the links are encrypted")


@pytest.mark.extended
def test_a_redirect_keeps_the_scheme(cluster, key_option, tmp_path):
    authority = Authority(tmp_path)
    nodes = cluster.start(cluster.network.hosts[:2], "--expect", "2", "--replicas", "1", *key_option,
                          *authority.issue().options, "--tls", "optional")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes, copies=1)
    target = next(f"/k{number}?redirect=true" for number in range(100) if not cluster.holds(nodes[0], f"/k{number}"))
    assert nodes[0].call("GET", target).header("location").startswith("http://")
    with https(nodes[0], authority.context()) as client:
        assert client.call("GET", target).header("location").startswith(f"https://{nodes[1].host}:3000/k")


@pytest.mark.extended
@pytest.mark.timeout(400)
def test_a_running_cluster_turns_on_tls_for_links_and_clients(cluster, key_option, tmp_path):
    hosts, authority = cluster.network.hosts[:3], Authority(tmp_path)
    cluster.until_in_step(cluster.start(hosts, "--expect", "3", *key_option, "--link-tls", "off"))
    load = Load(cluster, cluster.network.hosts[3], rate=100).start()
    for options in (["--link-tls", "optional"], [*authority.issue().options, "--tls", "optional"]):
        for host in hosts:
            cluster.nodes[host].stop()
            node, = cluster.start([host], *key_option, *options, is_ready=False)
            until(lambda node=node: node.is_ready() and cluster.is_balanced(list(cluster)), "it has its copies", 60)
        until(lambda: are_encrypted(list(cluster)), "the links are encrypted")
    load.stop()
    print(load.summary())
    assert load.failures == [] and load.lost(list(cluster)) == []
    with https(node, authority.context()) as client:
        assert client.call("PUT", "/k", b"v").status == 201
