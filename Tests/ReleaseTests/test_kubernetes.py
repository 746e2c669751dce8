"""Does a cluster that docker/kubernetes describes survive what Kubernetes does to it?

No control plane runs here; `kubernetes` in Support takes its part, with the manifests as they are.
"""

import json
import shutil
from pathlib import Path

import pytest

from kubernetes import bytes_of, containers, find, kustomize, unnoticed
from namespaces import Network, require_network
from node import Node, until

HOSTS = 8


@pytest.fixture
def start(network):
    with containers(network) as start:
        yield start


@pytest.mark.timeout(200)
def test_scaling_and_an_update_under_load(start):
    kubernetes = start(kustomize("base"))
    kubernetes.scale(3)
    with unnoticed(kubernetes):
        for count in (5, 1, 3):
            kubernetes.scale(count)
        kubernetes.update()


def test_a_container_decides_how_large_a_node_is(start):
    kubernetes = start(kustomize("base"))
    kubernetes.scale(1)
    started, = kubernetes.pods[0].node.events_named("starting")
    limit = bytes_of(kubernetes.container["resources"]["limits"]["memory"])
    assert limit // 2 < int(started["memory"]) < limit * 3 // 4
    assert started["io"] == "epoll" and started["name"] == "kvd-0"
    assert not [event for event in kubernetes.pods[0].node.events if event.get("type") == "MEMORY"]


def test_pods_that_have_no_name_before_they_are_ready_never_become_ready(start):
    """What the manifests prevent; and the test would notice it."""
    objects = kustomize("base")
    del find(objects, "Service", "kvd-nodes")["spec"]["publishNotReadyAddresses"]
    kubernetes = start(objects)
    with pytest.raises(AssertionError, match="all pods are ready"):
        kubernetes.scale(3, seconds=8)
    for pod in kubernetes.pods:
        assert "kvd-nodes" in pod.node.call("GET", "/").json()["node"]["waiting"]


def test_nodes_form_a_cluster_where_there_is_only_ipv6():
    require_network()
    with Network(3) as network:
        nodes = []
        for number, host in enumerate(network.hosts, 1):
            host.run(["ip", "address", "flush", "dev", "eth0"])
            done = host.run(["ip", "address", "add", f"fd00:6b76::{number}/64", "dev", "eth0", "nodad"])
            if done.returncode:
                pytest.skip(f"no IPv6 here: {done.stderr.strip()}")
            folder = Path("/etc/netns", host.namespace)
            folder.mkdir(parents=True)
            (folder / "hosts").write_text("".join(f"fd00:6b76::{other} kvd-nodes\n" for other in (1, 2, 3)))
        try:
            nodes = [Node("--join", "kvd-nodes", host=host, memory="64MiB", is_ready=False) for host in network.hosts]

            def members(host, number):
                done = host.run(["curl", "-sg", f"http://[fd00:6b76::{number}]:3000/v1/cluster"])
                return len(json.loads(done.stdout)["members"]) if done.returncode == 0 else 0

            until(lambda: all(members(network.hosts[0], number) == 3 for number in (1, 2, 3)), "one cluster", 20)
        finally:
            for node in nodes:
                node.process.kill()
                node.process.wait()
                node.folder.cleanup()
            for host in network.hosts:
                shutil.rmtree(Path("/etc/netns", host.namespace), ignore_errors=True)
