"""One name, one cluster: what nodes do that start while a cluster can't be found, joined or verified."""

import json
import secrets
import signal
from collections import Counter

import pytest

from names import NameServer
from node import BINARY, lasts, own_cluster, run_kvd, until
from tracing import traced

HOSTS = 5
SERVICE = "kvd.default.svc"


@pytest.fixture
def names(network):
    """A name server on the last host for the others, which get no beacons: names are all they have."""
    *clients, server = network.hosts
    for host in clients:
        done = host.run(["nft", "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; }; "
                         "add rule ip deaf in udp dport 3099 drop"])
        assert done.returncode == 0, done.stderr
    with NameServer(server, clients) as names:
        yield names
    for host in clients:
        host.run(["nft", "delete table ip deaf"])


def waits(node, *words):
    """Waits until a node says on all its faces what it waits for, and checks that it isn't ready."""
    def line():
        return next((event["message"] for event in node.events if event.get("type") == "WAITING"
                     and all(word in event["message"] for word in words)), None)

    sentence = until(line, f"it says that it waits: {words}", 20)
    assert node.call("GET", "/readyz").status == 503
    for target in ("/", "/readyz?verbose", "/v1/cluster"):
        text = node.call("GET", target).body.decode()
        assert all(word in text for word in words), text
    listed = node.host.run([node.process.args[4], "ls", "--once", f"{node.host.address}:3000"])
    assert all(word in listed.stdout for word in words), listed
    return sentence


def form(cluster, hosts, *options):
    """One cluster of nodes on these hosts."""
    nodes = cluster.start(hosts, *options, is_ready=False)
    cluster.until_one(nodes, seconds=60)
    return nodes


def store(node):
    """A value that all nodes have: as soon as the copies of its partition are in step."""
    until(lambda: node.call("PUT", "/k?w=all", b"v").status in (200, 201), "all nodes take a write", 20)


def has_founded(node):
    return bool(node.events_named("founded a cluster"))


def test_a_node_that_replaces_a_lost_majority_names_the_remedy(cluster):
    survivor, *lost = cluster.start(cluster.network.hosts[:3], "--expect", "3")
    store(survivor)
    for node in lost:
        cluster.kill(node)
    until(lambda: cluster.status(survivor)["leader"] is None, "the cluster has no leader")
    new, = cluster.start(cluster.network.hosts[3:4], is_ready=False)
    waits(new, "has data but no leader", survivor.host.address, "run kvd recover")


class TestNames:
    def replace(self, cluster, names, place, *options):
        """Three nodes, one of which is replaced at a place while the name server is silent."""
        hosts = cluster.network.hosts
        options = ("--join", SERVICE, *options)
        names.names[SERVICE] = [host.address for host in hosts[:3]]
        nodes = form(cluster, hosts[:3], *options)
        cluster.until_in_step(nodes)
        store(nodes[0])
        cluster.kill(nodes[2])
        names.is_silent = True
        names.names[SERVICE] = [host.address for host in (*hosts[:2], hosts[place])]
        new, = cluster.start([hosts[place]], *options, is_ready=False)
        return nodes[:2], new

    def joins(self, cluster, others, new):
        until(new.is_ready, "it joins", 60)
        assert not has_founded(new) and new.call("GET", "/k").body == b"v"
        assert cluster.status(new)["cluster"] == cluster.status(others[0])["cluster"]

    @pytest.mark.extended
    @pytest.mark.parametrize("expect", ["1", "3"])
    def test_a_node_that_starts_while_the_name_server_is_silent_waits_for_it(self, cluster, names, expect):
        others, new = self.replace(cluster, names, 3, "--expect", expect)
        waits(new, f"{SERVICE} has no addresses")
        names.is_silent = False
        self.joins(cluster, others, new)

    def test_at_the_address_of_the_one_it_replaces_it_is_found_without_names(self, cluster, names):
        self.joins(cluster, *self.replace(cluster, names, 2))

    def test_a_first_start_waits_for_a_service_that_names_ready_nodes_only(self, cluster, names):
        """As Kubernetes does by default. Once the service names all, they go on."""
        hosts = cluster.network.hosts[:3]
        nodes = cluster.start(hosts, "--join", SERVICE, is_ready=False)
        for node in nodes:
            message = waits(node, f"{SERVICE} has no addresses")
            assert message.index("DNS may have cached") < message.index("publishNotReadyAddresses")
        names.names[SERVICE] = [host.address for host in hosts]
        cluster.until_one(nodes, seconds=60)
        assert len({event["cluster"] for node in nodes for event in node.events_named("founded a cluster")}) == 1

    @pytest.mark.extended
    def test_a_minority_of_the_listed_nodes_founds_none(self, cluster, names):
        hosts = cluster.network.hosts[:3]
        names.names[SERVICE] = [host.address for host in hosts]
        first, = cluster.start(hosts[:1], "--join", SERVICE, is_ready=False)
        waits(first, "1 of 3 nodes", hosts[1].address)
        second, = cluster.start(hosts[1:2], "--join", SERVICE, is_ready=False)
        cluster.until_one([first, second], seconds=60)

    def test_a_node_that_is_listed_alone_founds_one_at_once(self, cluster, names):
        host = cluster.network.hosts[0]
        names.names[SERVICE] = [host.address]
        node, = form(cluster, [host], "--join", SERVICE)
        until(lambda: has_founded(node), "it says that it founds one")
        assert not [event for event in node.events if event.get("type") == "WAITING"]


class TestNeighbours:
    def test_a_node_that_restarts_beside_the_rest_of_a_cluster_founds_none(self, cluster):
        nodes = form(cluster, cluster.network.hosts[:2])
        store(nodes[0])
        goose = cluster.goose()
        cluster.kill(goose)
        again, = cluster.start([goose.host], is_ready=False)

        def stands():
            return [event for event in again.events if event.get("type") in ("WAITING", "JOINED")]

        until(stands, "it waits, or is let in", 20)
        assert not has_founded(again)

    def test_a_node_with_another_key_waits_and_both_sides_tell(self, cluster, tmp_path):
        hosts = cluster.network.hosts[:3]
        files = [tmp_path / "one", tmp_path / "other"]
        for file in files:
            file.write_text(secrets.token_hex(16))
        two = form(cluster, hosts[:2], "--cluster-key-file", str(files[0]))
        other, = cluster.start(hosts[2:], "--cluster-key-file", str(files[1]), is_ready=False)
        waits(other, "different key", "--cluster-key-file")
        assert not has_founded(other)
        for node in two:
            until(lambda: "[!]key" in node.call("GET", "/readyz?verbose").body.decode(), "the others tell of it")
            until(node.is_ready, "they serve on", 30)
        cluster.kill(other)
        right, = cluster.start(hosts[2:], "--cluster-key-file", str(files[0]), is_ready=False)
        cluster.until_one(two + [right], seconds=60)


def test_a_node_that_starts_slowly_joins_the_existing_cluster(start, tmp_path):
    options = ("--cluster", own_cluster(), "--cores", "1")
    store(start(*options))
    slow = start(*options, is_ready=False, binary=traced(tmp_path, "epoll_create1,io_uring_setup", "delay_enter=1s"))
    until(lambda: has_founded(slow) or slow.events_named("joined a cluster"), "it has a cluster", 20)
    assert not has_founded(slow)
    until(slow.is_ready, "it is ready", 20)
    assert slow.call("GET", "/k?read=linearizable").body == b"v"


def test_ls_of_a_waiting_node_on_loopback(start):
    """Everything is at hand without a network, too."""
    node = start("--expect", "3", is_ready=False)

    def listed():
        return "1 of 3 nodes" in run_kvd("ls", "--once", "%s:%d" % node.address).stdout

    until(listed, "it says how many nodes there are")


def test_a_waiting_node_does_not_pretend_to_be_empty(start):
    node = start("--cluster", own_cluster(), "--expect", "2", is_ready=False, limits={"clusterWait": 100})
    reads = ["/key", "/v1/maps/m/key", "/v1/maps", "/v1/maps/m", "/v1/maps/m?order=key", "/v1/logs", "/v1/logs/orders",
             "/v1/logs/orders/1", "/messages", "/v1/watch", "/v1/snapshot"]
    responses = {target: node.call("GET", target) for target in reads}
    responses["/v1/batch"] = node.call("POST", "/v1/batch", '[{"op":"get","key":"key"}]')
    assert {target: one.status for target, one in responses.items()} == dict.fromkeys(responses, 503)
    assert all(b"still looking for its cluster" in one.body for one in responses.values())


def test_a_new_cluster_accepts_the_largest_batch_as_its_first_write(cluster):
    """Its partitions still wait for owners, and the batch has more operations than `limits.heldOperations`."""
    nodes = cluster.start(cluster.network.hosts[:3], "--expect", "3")
    puts = [{"op": "put", "key": f"key{number}", "value": "v"} for number in range(10_000)]
    results = nodes[0].call("POST", "/v1/batch", json.dumps(puts)).json()
    assert Counter(result.get("detail", result["status"]) for result in results) == {201: len(puts)}


@pytest.mark.extended
def test_newcomers_wait_for_a_paused_node_that_has_the_data(cluster):
    holder, *lost = cluster.start(cluster.network.hosts[:3], "--expect", "3")
    store(holder)
    for node in lost:
        cluster.kill(node)
    until(lambda: cluster.status(holder)["leader"] is None, "the cluster has no leader")
    newcomers = cluster.start(cluster.network.hosts[3:5], is_ready=False)
    for node in newcomers:
        waits(node, "has data but no leader")
    holder.send_signal(signal.SIGSTOP)
    # Version 0.4.0 gave up after 10 s of silence.
    lasts(13)
    assert not any(map(has_founded, newcomers))
    holder.send_signal(signal.SIGCONT)
    recovered = holder.host.run([BINARY, "recover", holder.url, "--yes"])
    assert recovered.returncode == 0, recovered.stderr
    for node in newcomers:
        until(lambda node=node: cluster.is_ready(node), "it joins", 30)
        assert node.call("GET", "/k?read=linearizable").body == b"v"
