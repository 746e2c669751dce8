"""A transfer that is slow but makes progress doesn't time out."""

import pytest

from http1 import request
from node import BINARY

HOSTS = 2
MIB = 1 << 20


@pytest.fixture
def slow_host(network):
    """A host that receives 2 Mbit/s."""
    host = network.hosts[1]
    network.slow(host, "2mbit")
    yield host
    network.slow(host)


def connect(host, node):
    return host.inside(node.connect_plainly)


@pytest.mark.extended
@pytest.mark.both_backends
def test_a_slow_reader_outlasts_the_send_timeout(cluster, slow_host):
    """One send takes two seconds at this rate."""
    [node] = cluster.start(cluster.network.hosts[:1], limits={"sendTimeout": 1000})
    assert node.call("PUT", "/large", b"v" * (2 * MIB)).status == 201
    with connect(slow_host, node) as connection:
        assert len(connection.call("GET", "/large").body) == 2 * MIB


@pytest.mark.extended
def test_a_slow_download_outlasts_the_shutdown_timeout(cluster, slow_host):
    [node] = cluster.start(cluster.network.hosts[:1], limits={"shutdownTimeout": 2000})
    assert node.call("PUT", "/large", b"v" * (2 * MIB)).status == 201
    with connect(slow_host, node) as connection:
        connection.send(request("GET", "/large"))
        assert connection.readable(10)
        node.process.terminate()
        assert len(connection.response().body) == 2 * MIB
    assert node.wait() == 0


def test_a_long_frame_outlasts_the_head_timeout(cluster, slow_host):
    """Each head's worth of bytes arrives well within the timeout, but the frame doesn't."""
    [node] = cluster.start([slow_host], limits={"headTimeout": 1500, "frame": MIB})
    with cluster.network.hosts[0].inside(node.frames) as connection:
        assert connection.put(b"large", b"v" * 900_000).status == 201


@pytest.mark.parametrize("direction", ["upload", "download"])
def test_a_transfer_outlasts_the_timeout_of_the_client_library(cluster, slow_host, programs, direction):
    """The value takes 4 s, and the timeout is 2 s."""
    hosts = [slow_host, cluster.network.hosts[0]]
    server, client = hosts if direction == "upload" else reversed(hosts)
    cluster.start([server])
    result = client.run([programs / "client-checks", f"{server.address}:3100", "long-with-timeout", str(MIB)],
                        seconds=60)
    assert result.stdout == f"{MIB}\n", result


def test_the_client_library_waits_while_its_socket_buffer_drains(cluster, slow_host, programs):
    """The kernel accepts most of the value at once, and needs 4 s to deliver it. The timeout is 2 s."""
    cluster.network.slow(slow_host, "400kbit")
    cluster.start([slow_host])
    result = cluster.network.hosts[0].run(
        [programs / "client-checks", f"{slow_host.address}:3100", "long-with-timeout", "200000"], seconds=60)
    assert result.stdout == "200000\n", result.stderr[:500]


@pytest.mark.extended
def test_bench_waits_for_a_slow_transfer(cluster, slow_host):
    """The value takes 17 s."""
    cluster.start([slow_host])
    result = cluster.network.hosts[0].run(
        [BINARY, "bench", "--url", f"http://{slow_host.address}:3000", "--fill", "--keys", "1", "--value-size", "4MiB",
         "--workload", "get", "--connections", "1", "--duration", "1s"], seconds=90)
    assert result.returncode == 0, result
