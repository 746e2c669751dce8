"""Journals whose open segment has lost synced data at its end."""

import pytest

from data_directories import awaited, get, is_serving, kill, put, stop
from node import run_kvd, until


def locate(site, text):
    """The segment of the first node that has a text, and the offset of its block."""
    path, = (path for path in site.files(0, "journal-*") if text in path.read_bytes())
    return path, path.read_bytes().index(text) // 4096 * 4096


def crash_after_recording(site):
    node, = site.start(0, every="off")
    put(node, "/k?sync=true", b"victim")
    path, offset = locate(site, b"victim")
    hint = path.with_name("durable")
    until(lambda: not hint.exists() or int.from_bytes(hint.read_bytes()[:4], "little") > offset, "it is recorded")
    kill([node])
    return path, offset


@pytest.mark.parametrize("fault", ["cut", "zeroed", "emptied"])
def test_a_lost_end_is_damage(site, fault):
    path, offset = crash_after_recording(site)
    data = path.read_bytes()
    path.write_bytes({"cut": data[:offset], "zeroed": data[:offset].ljust(len(data), b"\0"), "emptied": b""}[fault])
    assert run_kvd("inspect", str(path.parent)).returncode == 1
    node, = site.start(0, every="off", is_ready=False)
    until(lambda: "kvd recover" in awaited(node), "it asks the operator", 30)


def test_a_torn_tail_and_a_torn_record_of_the_length_are_no_damage(site):
    path, _ = crash_after_recording(site)
    path.write_bytes(path.read_bytes() + b"torn" * 100)
    assert run_kvd("inspect", str(path.parent)).returncode == 0
    path.with_name("durable").write_bytes(b"\xff" * 16)
    assert get(site.start(0, every="off")[0], "/k") == b"victim"


@pytest.mark.extended
def test_a_late_journal_with_slightly_later_writes_is_kept(site):
    nodes = site.start(0, 1, 2, every="off")
    put(nodes[0], "/k?sync=true&w=all", b"first")
    kill(nodes[2:])
    # A journal with a later manifest would make its node wait for the operator instead.
    until(lambda: all(each["state"] == "active" and len(each["synced"]) == 2
                      for each in nodes[0].call("GET", "/v1/ring").json()["partitions"]), "the failover ends", 30, 0.2)
    put(nodes[0], "/v1/maps/m?sync=true", b'{"ttl":"1h"}')
    for value in [b"second"] * 20 + [b"victim"] * 10:
        put(nodes[0], "/k?sync=true", value)
    kill(nodes[:2])
    path, offset = locate(site, b"victim")
    path.write_bytes(path.read_bytes()[:offset])
    path.with_name("durable").unlink(missing_ok=True)
    nodes = site.start(0, 2, every="off", is_ready=False)
    # n2 had crashed before and held no copies, so n1 may still be running beside a single crash.
    until(lambda: "Newer data may be on n1" in awaited(nodes[0]), "it waits for the other holder", 30)
    assert run_kvd("recover", nodes[0].url, "--yes").returncode == 0
    until(lambda: all(map(is_serving, nodes)), "they are ready", 30)
    site.start(1, every="off")
    until(lambda: any(b"victim" in path.read_bytes() for path in site.files(1, "*.before-loss")), "it is set aside", 20)


def test_recover_names_the_nodes_and_counts_their_latest_keys(site):
    nodes = site.start(0, 1, 2, every="off")
    put(nodes[0], "/k?sync=true&w=all", b"first")
    kill(nodes[2:])
    put(nodes[0], "/k?sync=true", b"victim")
    for number in range(20):
        put(nodes[0], f"/k{number}?sync=true", b"v")
    kill(nodes[:2])
    for path in site.files(0, "journal-*") + site.files(1, "journal-*"):
        path.write_bytes(path.read_bytes().replace(b"victim", b"VICTIM"))
    node, *_ = site.start(0, 1, 2, every="off", is_ready=False)
    until(lambda: "is damaged" in awaited(node), "it names the cause", 30)
    assert "in 1 partition:" in awaited(node)
    saved = {each["node"]: each.get("keys") for each in node.call("GET", "/v1/cluster").json()["saved_data"]}
    assert saved["n0"] >= 20 and set(saved) <= {"n0", "n1", "n2"}


def test_a_snapshot_that_fills_gaps_does_not_hide_the_keys_of_the_journal(site):
    node, = site.start(0)
    put(node, "/v1/maps/m", b'{"mode":"atomic"}')
    put(node, "/k", b"victim")
    stop([node])
    node, = site.start(0, every="off")
    assert node.call("DELETE", "/v1/maps/m?sync=true").status == 200
    put(node, "/v1/maps/m/new?sync=true", b"v")
    stop([node])
    for path in site.files(0, "journal-*"):
        path.write_bytes(path.read_bytes().replace(b"victim", b"VICTIM"))
    node, = site.start(0, every="off", is_ready=False)
    until(lambda: "is damaged" in awaited(node), "it names the cause", 30)
    assert run_kvd("recover", node.url, "--yes", seconds=60).returncode == 0
    until(lambda: is_serving(node), "it continues", 30)
    assert get(node, "/v1/maps/m/new") == b"v"
