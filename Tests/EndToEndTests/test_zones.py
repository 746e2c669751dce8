"""`--zone`: six nodes in three zones lose a whole zone under load, and a running cluster gets zones."""

import json

import pytest

from node import BINARY, until
from pipelines import put_all
from timing import within
from zones import Writers, spread, start_in_zones, until_settled

HOSTS = 7
# Seconds that a failover may take if it includes an election.
FAILOVER = 3.5
extended = pytest.mark.extended


def listing(node):
    return node.host.run([BINARY, "ls", "--once", f"{node.host.address}:3000"]).stdout


@pytest.mark.extended
@pytest.mark.timeout(300)
@pytest.mark.parametrize("zones, replicas, shares, fault", [
    ("aabbcc", 3, (1, 1, 1), "crash"),
    pytest.param("aabbcc", 3, (1, 1, 1), "cut", marks=extended),
    pytest.param("aabbcc", 5, (2, 2, 1), "crash", marks=extended),
    pytest.param("aabbcc", 5, (2, 2, 1), "cut", marks=extended),
    pytest.param("aaaabc", 3, (1, 1, 1), "crash", marks=extended),
    pytest.param("aaaabc", 5, (1, 1, 1), "crash", marks=extended),
    # For comparison, a normal failover: the zone is the leader alone.
    pytest.param("abcdef", 3, (1, 1, 1), "crash", marks=extended)])
def test_the_loss_of_a_zone_loses_no_write_and_stalls_no_partition(cluster, zones, replicas, shares, fault):
    """The zone is the largest one, and the leader's if that is among the largest."""
    nodes = start_in_zones(cluster, zones, "--replicas", str(replicas))
    assert spread(cluster, nodes[0]) == {shares}
    until(lambda: "would stall" not in str(cluster.view(nodes[0])["warnings"]), "the voters are spread")
    until(lambda: cluster.metric(nodes[0], "kvd_cluster_critical_zones") == 0, "no zone is critical")
    writers = Writers(cluster, cluster.network.hosts[6])
    writers.until_more(500)

    zone = max(zones[nodes.index(cluster.goose())] + zones, key=zones.count)
    lost = [node for node, own in zip(nodes, zones) if own == zone]
    left = [node for node in nodes if node not in lost]
    if fault == "crash":
        for node in lost:
            node.process.kill()
    else:
        cluster.network.split([node.host for node in lost], [node.host for node in left])
    writers.avoided = lost
    until(lambda: sum(member["state"] == "down" for member in cluster.view(left[0])["members"]) == len(lost),
          "the zone is down", 30)
    writers.until_more(1000)
    assert ("Too few zones" in listing(left[0])) == (len(set(zones)) == 3)
    if fault == "cut":
        cluster.network.heal()
        cluster.until_one(nodes, seconds=60)
        until(lambda: spread(cluster, left[0]) == {shares}, "the copies are spread again", 60, every=0.2)
    writers.stop()

    missing = writers.lost(left[0])
    print(f"{zones}, {replicas} copies, {fault}: {writers.summary()}, {len(missing)} lost")
    assert missing == [] and within(writers.longest, FAILOVER)
    report = left[0].call("GET", "/v1/lost").json()
    assert report["lost"] == report["partitions"] == report["incomplete"] == []
    assert not [event for node in left for event in node.events if event.get("type") == "STALLED"]


@extended
@pytest.mark.timeout(300)
@pytest.mark.parametrize("evict, fault", [("none", "kill"), ("lru", "terminate")])
def test_two_zones_are_not_overfilled_with_the_copies_of_the_third(cluster, evict, fault):
    nodes = start_in_zones(cluster, "aabbcc", "--evict", evict, memory="128MiB")
    value, keys = bytes(50_000), [f"/large{number}" for number in range(3400)]
    assert {nodes[0].call("PUT", key, value).status for key in keys} == {201}
    writers = Writers(cluster, cluster.network.hosts[6])
    writers.avoided = nodes[4:]
    for node in nodes[4:]:
        getattr(node.process, fault)()
    until(lambda: len(cluster.view(nodes[0])["members"]) == 4, "the zone's nodes are removed", 90, every=0.2)
    until_settled(cluster, nodes[:4])
    assert spread(cluster, nodes[0]) == {(1, 1)} and "two zones have no memory for more" in listing(nodes[0])
    assert nodes[0].call("PUT", "/everywhere?w=all", "v").status == 201

    nodes[4:] = cluster.start(cluster.network.hosts[4:6], "--zone", "c", "--evict", evict, memory="128MiB",
                              is_ready=False)
    until_settled(cluster, nodes)
    writers.stop()
    assert spread(cluster, nodes[0]) == {(1, 1, 1)} and 507 not in writers.retries
    assert writers.lost(nodes[0]) == [] and within(writers.longest, FAILOVER)
    assert {nodes[0].call("HEAD", key).status for key in keys} == {200}


@extended
@pytest.mark.timeout(300)
def test_a_full_cache_without_writes_evicts_for_the_copies_of_a_node_that_has_left(cluster):
    nodes = start_in_zones(cluster, "aabbcc", "--evict", "lru", memory="32MiB")
    put_all(nodes[0], [f"/k{number}" for number in range(35_000)], bytes(2000))
    nodes.pop(2).process.terminate()
    until_settled(cluster, nodes)
    assert spread(cluster, nodes[0]) == {(1, 1, 1)}


@extended
@pytest.mark.timeout(600)
def test_a_running_cluster_gets_zones_without_an_outage(cluster):
    hosts = cluster.network.hosts[:6]
    nodes = cluster.start(hosts, "--expect", "6", is_ready=False)
    cluster.until_one(nodes, seconds=60)
    until_settled(cluster, nodes)
    writers = Writers(cluster, cluster.network.hosts[6], clients=4, pause=0.05)
    for number, zone in enumerate("aabbcc"):
        writers.until_more(50)
        nodes[number].stop()
        nodes[number], = cluster.start([hosts[number]], "--zone", zone, is_ready=False)
        until(nodes[number].is_ready, "the node is ready", 60, every=0.1)
    until_settled(cluster, nodes)
    writers.stop()
    print(f"adding zones: {writers.summary()}")
    assert spread(cluster, nodes[0]) == {(1, 1, 1)} and cluster.view(nodes[0])["warnings"] == []
    assert writers.lost(nodes[0]) == [] and within(writers.longest, 1.5)


def test_zones_are_set_like_other_options_and_are_shown_with_warnings(cluster, tmp_path):
    config = tmp_path / "config.json"
    config.write_text(json.dumps({"zone": "west"}))
    settings = [(["--zone", "east"], {}), ([], {"KVD_ZONE": "east"}), (["--config", str(config)], {}),
                ([], {"KVD_ZONE": ""})]
    nodes = [cluster.start([host], "--expect", "4", *arguments, environment=environment, is_ready=False)[0]
             for host, (arguments, environment) in zip(cluster.network.hosts, settings)]
    cluster.until_one(nodes, seconds=60)

    def zones():
        return {member["name"]: member["zone"] for member in cluster.view(nodes[3])["members"] if "zone" in member}

    until(lambda: zones() == {"n1": "east", "n2": "east", "n3": "west"}, "all zones are known")
    lines = listing(nodes[0]).splitlines()
    assert {line.split()[0]: line.split()[-1] for line in lines[2:7]} == {
        "NAME": "ZONE", "n1": "east", "n2": "east", "n3": "west", "n4": "-"}
    assert any(line.startswith("warning: ") and "Set --zone on n4" in line for line in lines)

    nodes[3].stop()
    until(lambda: "The loss of zone east would stall" in listing(nodes[0]), "the risk is reported")
    until(lambda: cluster.metric(nodes[0], "kvd_cluster_critical_zones") == 1, "only zone east is critical")
    until(lambda: "[!]zones: Too few zones" in nodes[2].call("GET", "/readyz?verbose").body.decode(), "and its cause")
