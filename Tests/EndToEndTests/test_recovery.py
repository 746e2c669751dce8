"""Most of a cluster ends at once: what is left goes on when nothing can come back, or when the operator says so."""

import subprocess

import pytest

from node import BINARY, until

HOSTS = 3


def written(cluster):
    """Three nodes in step, and keys that all of them hold: what only the dead had is lost."""
    nodes = cluster.start_in_step("--expect", "3")
    keys = [f"/k{number}" for number in range(60)]
    for number, key in enumerate(keys):
        until(lambda node=nodes[number % 3], key=key: node.call("PUT", f"{key}?w=all", "v").status in (200, 201),
              f"{key} is written")
    return nodes, keys


def recover(node, *arguments):
    return node.host.run([node.process.args[4], "recover", *arguments, f"{node.host.address}:3000"])


def test_what_is_left_goes_on_when_others_have_the_places_of_the_dead(cluster):
    nodes, keys = written(cluster)
    for node in nodes[1:]:
        cluster.kill(node)
    fresh = cluster.start(cluster.network.hosts[1:], "--expect", "3", is_ready=False)
    nodes = [nodes[0], *fresh]
    cluster.until_one(nodes, seconds=60)
    for node in nodes:
        assert [key for key in keys if node.call("GET", f"{key}?read=linearizable").body != b"v"] == []
        assert len(node.call("GET", "/v1/lost").json()["incomplete"]) > 0
    until(lambda: nodes[1].call("PUT", "/new", "w").status == 201, "a write")


def test_an_operator_has_one_node_go_on_alone(cluster):
    nodes, keys = written(cluster)
    last = nodes[0]
    said = recover(last)
    assert said.returncode == 0 and "not waiting for lost nodes" in said.stdout
    for node in nodes[1:]:
        cluster.kill(node)
    until(lambda: "waiting for n2, n3" in last.call("GET", "/readyz?verbose").body.decode(), "the way out")
    assert "kvd recover" in last.call("GET", "/health").body.decode()
    said = recover(last)
    assert said.returncode == 1 and "continues without n2, n3:" in said.stdout and "--yes" in said.stderr
    assert last.call("PUT", "/k0?timeout=100ms", "w").status == 503
    said = recover(last, "--yes")
    assert said.returncode == 0, said.stdout + said.stderr
    assert "accepts writes again" in said.stdout
    assert [key for key in keys if last.call("GET", f"{key}?read=linearizable").body != b"v"] == []
    until(lambda: last.call("PUT", "/k0", "w").status == 200, "a write")
    assert recover(last, "--yes").returncode == 0


def test_revisions_grow_beyond_those_that_only_the_dead_knew(cluster):
    nodes, keys = written(cluster)

    def write(node):
        """Epoch and offset of a new value of each key."""
        tags = [until(lambda key=key: node.call("PUT", key, "w").header("ETag"), f"{key} is written") for key in keys]
        return [tuple(map(int, tag.strip('"').split("-")[1:])) for tag in tags]

    last = nodes[0]
    cluster.network.split([last.host], [node.host for node in nodes[1:]])
    before = write(nodes[1])
    for node in nodes[1:]:
        cluster.kill(node)
    cluster.network.heal()
    until(lambda: "waiting for n2, n3" in last.call("GET", "/readyz?verbose").body.decode(), "the way out")
    assert recover(last, "--yes").returncode == 0
    assert [key for key, old, new in zip(keys, before, write(last), strict=True) if new <= old] == []


def test_commits_never_decrease(cluster):
    """Not when a node drops the logs of lost partitions, either: Prometheus takes a falling counter for a restart."""
    hosts = cluster.network.hosts
    first, = cluster.start(hosts[:1], "--replicas", "1")
    for number in range(200):
        assert first.call("PUT", f"/k{number}", "v").status == 201
    commits = cluster.metric(first, "kvd_commits_total")
    assert commits >= 200
    _, third = cluster.start(hosts[1:], "--replicas", "1")

    def is_spread():
        members = cluster.view(first)["members"]
        return len(members) == 3 and all(member["voter"] and member["partitions"] > 200 for member in members)

    until(is_spread, "each node votes and owns its share", 30)
    cluster.kill(third)
    cluster.start(hosts[2:], "--replicas", "1", is_ready=False)
    until(lambda: cluster.metric(first, "kvd_keys") < 200, "the first node drops its copies of lost partitions", 60)
    assert cluster.metric(first, "kvd_commits_total") >= commits


def test_the_survivor_of_two_reports_that_the_leader_may_have_gone_on_alone(cluster):
    nodes = cluster.start(cluster.network.hosts[:2], "--expect", "2")
    cluster.until_one(nodes)
    until(lambda: nodes[0].call("PUT", "/kept?w=2", "v").status in (200, 201), "both nodes hold the key")
    partition = int(nodes[0].call("GET", "/kept").header("ETag").strip('"').split("-")[0])
    leader = cluster.goose(nodes)
    (survivor,) = [node for node in nodes if node is not leader]
    cluster.kill(leader)
    until(lambda: "waiting for" in survivor.call("GET", "/readyz?verbose").body.decode(), "the way out")
    assert recover(survivor, "--yes").returncode == 0
    assert survivor.call("GET", "/kept?read=linearizable").body == b"v"
    assert partition in [item["partition"] for item in survivor.call("GET", "/v1/lost").json()["incomplete"]]


def cut_off(cluster, node):
    cluster.network.isolate(node.host)
    until(lambda: "waiting for" in node.call("GET", "/readyz?verbose").body.decode(), "the node has no majority")


@pytest.mark.extended
@pytest.mark.timeout(180)
def test_a_majority_that_was_given_up_by_mistake_survives_a_crash(cluster):
    (alone, victim, survivor), _ = written(cluster)
    cut_off(cluster, alone)
    assert recover(alone, "--yes").returncode == 0
    cluster.network.heal()
    until(lambda: "should use this one" in survivor.call("GET", "/health").body.decode(), "the sides hear each other")
    until(lambda: survivor.call("PUT", "/later", "v").status in (200, 201), "a write")
    cluster.kill(victim)
    replacement, = cluster.start([victim.host], "--expect", "3", is_ready=False)
    cluster.until_one([survivor, replacement], seconds=60)
    assert replacement.call("GET", "/later?read=linearizable").body == b"v"
    until(lambda: "should use that one" in alone.call("GET", "/health").body.decode(), "the majority is still senior")


@pytest.mark.extended
def test_recover_ends_if_the_lost_nodes_return_before_the_election(cluster):
    (alone, *others), _ = written(cluster)
    cut_off(cluster, alone)
    # No election can begin while n3 still counts as alive.
    command = alone.host.popen(["stdbuf", "-oL", BINARY, "recover", "--yes", "--lost", "n2", alone.url],
                               stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert any(line.startswith("Notified") for line in command.stdout)
    cluster.network.heal()
    assert "n2 responds again" in command.communicate(timeout=30)[0] and command.returncode == 1
    cluster.until_one([alone, *others])
