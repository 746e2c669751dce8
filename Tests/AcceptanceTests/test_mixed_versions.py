"""Features of this version in a cluster that still has released nodes, and with released clients."""

import subprocess

import pytest

from node import Node, own_cluster, until


def members(node):
    return {member["name"]: member for member in node.call("GET", "/v1/cluster").json()["members"]}


@pytest.mark.timeout(300)
def test_advertised_addresses_spread_once_the_released_node_has_left(start, released):
    if "--advertise" in subprocess.run([released, "serve", "--help"], capture_output=True, text=True).stdout:
        pytest.skip("this release has advertised addresses")
    common = "--cluster", own_cluster(), "--cores", "1"
    old = Node(*common, "--name", "old", binary=released)
    try:
        first, second = (start(*common, "--name", name, "--advertise", "localhost") for name in ("n1", "n2"))
        advertised = f"localhost:{second.address[1]}"
        until(lambda: [one["replicas"] for one in members(old).values()] == [1024] * 3, "all have their copies", 60)
        assert members(second)["n2"]["http"] == advertised
        assert members(old)["n2"]["http"] == members(first)["n2"]["http"] == "%s:%d" % second.address
        assert old.call("PUT", "/k?w=all", b"v").status == 201
    finally:
        old.stop()
    until(lambda: members(first)["n2"]["http"] == advertised, "the cluster has level 3", 60)

    def run(*arguments):
        return subprocess.run([released, *arguments], capture_output=True, text=True, timeout=60, check=True).stdout

    table = run("ls", "%s:%d" % first.address)
    assert "n2" in table and "doesn't answer" not in table
    if "--client" in run("bench", "--help"):
        run("bench", "--url", "kvd://%s:%d" % first.peer_address, "--client", "swift", "--records", "20000")


@pytest.mark.timeout(300)
def test_released_nodes_recognise_the_saved_results_of_appends(start, released):
    common = "--cluster", own_cluster(), "--cores", "1"
    logs = [f"/v1/logs/log{number}" for number in range(20)]

    def append(node, log):
        return node.call("POST", log + "?w=all", b"m", {"Idempotency-Key": "k"})

    old = start(*common, "--name", "old", binary=released)
    if old.call("GET", "/").json()["version"] == "0.1.0":
        pytest.skip("0.1.0 has no logs")
    new = start(*common)
    until(lambda: [one["partitions"] > 300 for one in members(new).values()] == [True] * 2, "both are owners", 60)
    assert [append(old, log).json()["position"] for log in logs] == [1] * len(logs)
    new.stop()
    assert [append(old, log).json()["position"] for log in logs] == [1] * len(logs)
    for log in logs:
        assert old.call("DELETE", log).status == 204
    # Whichever version saved the result or owns the log, a new node never reports position 0.
    new = start(*common)
    until(lambda: [one["partitions"] > 300 for one in members(new).values()] == [True] * 2, "both are owners", 60)
    assert {(one.status, one.json().get("position")) for one in (append(new, log) for log in logs)} <= {
        (201, 1), (409, None)}


@pytest.mark.timeout(300)
def test_nodes_with_scaled_timeouts_serve_beside_a_released_leader(start, released):
    common = "--cluster", own_cluster(), "--cores", "1"
    old = Node(*common, "--name", "old", binary=released)
    try:
        nodes = [start(*common, "--name", name, "--timeout-scale", "5") for name in ("n1", "n2", "n3")]
        for number in range(30):
            # 0.2.0 refuses w=all while a partition moves.
            until(lambda: nodes[number % 3].call("PUT", f"/{number}?ttl=60s&w=all", b"v").status == 201, "a write")
            assert old.call("GET", f"/{number}").status == 200
    finally:
        old.stop()
    until(lambda: nodes[0].call("GET", "/v1/cluster").json()["level"] >= 4, "the cluster has level 4", 60)
    for number in range(30):
        assert nodes[number % 3].call("PUT", f"/{number}", b"w").status == 200
