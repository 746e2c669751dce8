"""Synced writes survive any order of stops and starts, and readiness includes the disk."""

import contextlib
import resource
import shutil
import signal
import time

import pytest

from data_directories import awaited, get, is_serving, kill, metric, put, restored, stop, write
from node import Node, free_port, lasts, run_kvd, until

THREE = ("--expect", "3")


def set_file_limit(node, size):
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))


def report(node):
    return node.call("GET", "/readyz?verbose").body.decode()


def has_logged(node, text):
    return any(text in event["message"] for event in node.events)


@pytest.mark.extended
def test_a_minority_of_a_stopped_cluster_waits_and_a_majority_keeps_the_revisions(site):
    nodes = site.start(0, 1, 2, arguments=THREE)
    revision = nodes[0].call("PUT", "/lock?sync=true", b"v").header("etag")
    stop(nodes)
    first, = site.start(0, is_ready=False)
    lasts(3.5)
    assert "n1" in awaited(first) and not first.is_ready()
    second, = site.start(1)
    assert second.call("DELETE", "/lock?sync=true", None, {"If-Match": revision}).status == 204
    assert restored(second)["final"]


@pytest.mark.extended
def test_a_pause_does_not_shorten_the_wait_for_a_late_member(site):
    nodes = site.start(0, 1, 2)
    put(nodes[0], "/k?sync=true", b"v")
    kill(nodes)
    began = time.monotonic()
    nodes = site.start(0, 1, is_ready=False)

    def are_both_members():
        nonlocal began
        asked = time.monotonic()
        if len(nodes[0].call("GET", "/v1/cluster").json()["members"]) == 2:
            return True
        began = asked

    until(are_both_members, "both are in a cluster", 20)
    for node in nodes:
        node.send_signal(signal.SIGSTOP)
    paused = time.monotonic()
    lasts(2.5)
    resumed = time.monotonic()
    for node in nodes:
        node.send_signal(signal.SIGCONT)
    until(lambda: is_serving(nodes[0]), "it is ready", 20)
    assert paused - began + time.monotonic() - resumed > 1.8


@pytest.mark.extended
@pytest.mark.parametrize("every", ["1h", "off"])
def test_nodes_that_start_one_by_one_with_expect_1_keep_the_revisions(site, every):
    nodes = site.start(0, 1, 2, every=every, arguments=THREE)
    revision = nodes[0].call("PUT", "/lock", b"v").header("etag")
    stop(nodes)
    for number in (0, 1, 2):
        node, = site.start(number, every=every, arguments=("--expect", "1"))
        assert node.call("GET", "/lock").header("etag") == revision
        assert restored(node)["final"] and restored(node)["complete"]
        put(node, f"/{number}?sync=true", b"v")


@pytest.mark.extended
def test_a_full_cache_evicts_no_key_for_a_node_that_starts_late(site):
    options = {"memory": "32MiB", "every": "off", "arguments": ("--evict", "lru")}
    nodes = site.start(0, 1, 2, 3, **options)
    # A node holds about 22,000 of these keys: more than its share of four, and fewer than all.
    write(nodes[0], "v" * 1000, 25_000)
    stop(nodes)
    nodes = site.start(0, 1, 2, **options)
    held = [metric(node, "kvd_keys") for node in nodes]
    # Longer than a running cluster waits for a member.
    lasts(6)
    assert [metric(node, "kvd_keys") for node in nodes] == held
    assert run_kvd("keys", "--count", "--node", site.start(3, **options)[0].url).stdout == "25000\n"


@pytest.mark.extended
def test_a_founder_without_a_directory_leaves_a_cluster_with_synced_writes(site):
    nodes = site.start(0, 1, 2, arguments=THREE)
    put(nodes[0], "/k?sync=true", b"v")
    stop(nodes)
    diskless = Node("--cluster", site.cluster, *THREE, io=site.io, is_ready=False)
    site.started.append(diskless)
    nodes = site.start(0, 1, arguments=THREE)

    def stays_out():
        """It exits if it became a member before the journals were read, and is refused otherwise."""
        if diskless.process.poll() is not None:
            return diskless.wait(20) == 1 and "needs --data-dir" in str(diskless.lines)
        with contextlib.suppress(OSError):
            return "need --data-dir on every node" in report(diskless)
        return False

    until(stays_out, "the node exits or says why it waits", 30)

    put(nodes[0], "/new?sync=true", b"v")
    assert get(nodes[0], "/k") == b"v"


def test_a_node_is_not_ready_and_its_predecessor_stays_until_its_disk_has_the_data(site):
    old, = site.start(0, every="off")
    put(old, "/k?sync=true", b"v")
    limit = (1000, resource.RLIM_INFINITY)
    new, = site.start(1, every="off", is_ready=False, confine=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, limit))
    until(lambda: "1024 of 1024 in sync" in report(new), "it has its copies in memory", 20)
    assert "[-]disk" in report(new) and "on the disks of n1" in report(new)
    old.send_signal(signal.SIGTERM)
    until(lambda: has_logged(old, "until the other nodes have saved its data"), "the leaver waits", 25)
    set_file_limit(new, resource.RLIM_INFINITY)
    assert old.wait(20) == 0
    kill([new])
    shutil.rmtree(site.folder / "0")
    assert get(site.start(1, every="off")[0], "/k") == b"v"


def test_a_node_that_is_left_alone_refuses_synced_writes_until_the_operator_agrees(site):
    nodes = site.start(0, 1, 2, arguments=THREE)
    put(nodes[0], "/k?sync=true", b"v")
    stop(nodes[1:])
    refused = nodes[0].call("PUT", "/k?sync=true", b"alone")
    assert refused.status == 503 and b"--expect" in refused.body and get(nodes[0], "/k") == b"v"
    assert nodes[0].call("PUT", "/plain", b"v").status == 201
    assert run_kvd("recover", nodes[0].url, "--yes").returncode == 0
    put(nodes[0], "/k?sync=true", b"alone")


@pytest.mark.extended
def test_synced_writes_survive_stops_in_turn_and_the_loss_of_the_last_disk(site):
    nodes = site.start(0, 1, 2, every="off", arguments=THREE)
    put(nodes[2], "/three?sync=true", b"v")
    stop(nodes[:1])
    put(nodes[2], "/two?sync=true", b"v")
    stop(nodes[1:2])
    is_confirmed = nodes[2].call("PUT", "/one?sync=true", b"v").status < 300
    kill(nodes[2:])
    shutil.rmtree(site.folder / "2")
    nodes = site.start(0, 1, 2, every="off", arguments=THREE, is_ready=False)
    until(lambda: "n2" in awaited(nodes[1]), "it names the lost disk")
    assert run_kvd("recover", nodes[1].url, "--yes").returncode == 0
    until(lambda: is_serving(nodes[1]), "it is ready", 40)
    assert [get(nodes[1], key) for key in ("/three", "/two", "/one")] == [b"v", b"v", b"v" if is_confirmed else 404]


@pytest.mark.extended
@pytest.mark.parametrize("has_join", [False, True], ids=["expect", "join"])
@pytest.mark.parametrize(("end", "survivors"), [(kill, 1), (stop, 1), (kill, 2)])
def test_recover_returns_once_the_survivors_serve_without_the_expected_nodes(site, end, survivors, has_join):
    size = 2 * survivors + 1
    arguments = ["--expect", str(size), "--replicas", str(size)]
    nodes = site.start(*range(size), arguments=arguments)
    put(nodes[0], "/k?sync=true&w=all", b"v")
    end(nodes)
    arguments += ["--join", ",".join(f"127.0.0.1:{free_port()}" for _ in range(4))] * has_join
    nodes = site.start(*range(survivors), arguments=arguments, is_ready=False)
    until(lambda: "kvd recover" in awaited(nodes[0])
          and len(nodes[0].call("GET", "/v1/cluster").json()["saved_data"]) == survivors, "all have their data", 20)
    done = run_kvd("recover", nodes[0].url, "--yes", seconds=70)
    assert done.returncode == 0 and get(nodes[0], "/k") == b"v", done
    put(nodes[0], "/k?sync=true", b"new")
    until(lambda: all(map(is_serving, nodes)), "the survivors are ready", 40)


def test_recover_does_not_found_a_cluster_without_data(site):
    node, = site.start(0, arguments=THREE, is_ready=False)
    until(lambda: "1 of 3 nodes" in report(node), "it waits")
    done = run_kvd("recover", node.url, "--yes")
    assert done.returncode == 1 and "--expect" in done.stderr and not is_serving(node), done


def test_a_cluster_with_one_copy_that_was_scaled_to_one_node_restarts_alone(site):
    nodes = site.start(0, 1, 2, arguments=(*THREE, "--replicas", "1"))
    put(nodes[0], "/k?sync=true", b"v")
    stop(nodes[2:])
    stop(nodes[1:2])
    kill(nodes[:1])
    assert get(site.start(0, arguments=("--replicas", "1"))[0], "/k") == b"v"


@pytest.mark.extended
def test_a_directory_that_was_rolled_back_does_not_replace_newer_ones(site):
    first, = site.start(0, every="off")
    put(first, "/old?sync=true", b"v")
    first.send_signal(signal.SIGSTOP)
    shutil.copytree(site.folder / "0", site.folder / "3", ignore=shutil.ignore_patterns("*.incomplete"))
    first.send_signal(signal.SIGCONT)
    others = site.start(1, 2, every="off")
    put(first, "/new?sync=true", b"v")
    kill([first, *others])
    stale, = site.start(3, every="off")
    others = site.start(1, 2, every="off", is_ready=False)
    until(lambda: all("stop that cluster" in awaited(node) for node in others), "the others ask the operator")
    kill([stale])
    until(lambda: is_serving(others[0]), "the majority resumes", 30)
    assert get(others[0], "/new") == b"v"


def test_a_cluster_with_synced_writes_refuses_a_node_without_a_directory(site):
    node, = site.start(0)
    assert node.call("PUT", "/v1/maps/m", b'{"sync":true}').status == 200
    diskless = Node("--cluster", site.cluster, io=site.io, is_ready=False)
    site.started.append(diskless)
    until(lambda: "need --data-dir on every node" in report(diskless), "it says why it waits")
    assert node.call("PUT", "/v1/maps/m/k", b"v").status == 201


@pytest.mark.parametrize(("query", "settings"), [("?sync=true", b'{"mode":"atomic"}'), ("", b'{"sync":true}')])
def test_synced_settings_survive_a_crash_as_the_first_write(site, query, settings):
    node, = site.start(0)
    confirmed = node.call("PUT", f"/v1/maps/m{query}", settings).json()["settings"]
    kill([node])
    assert site.start(0)[0].call("GET", "/v1/maps/m").json()["settings"] == confirmed


def test_a_synced_deletion_of_a_log_survives_a_crash(site):
    node, = site.start(0)
    assert node.call("POST", "/v1/logs/l?sync=true", b"m").status == 201
    assert node.call("DELETE", "/v1/logs/l?sync=true").status == 204
    kill([node])
    assert site.start(0)[0].call("POST", "/v1/logs/l", b"m").json()["position"] == 1


def test_a_synced_refusal_waits_for_the_write_that_causes_it(site):
    node, = site.start(0)
    put(node, "/first?sync=true", b"v")
    set_file_limit(node, 1000)
    put(node, "/lock", b"held")
    assert node.call("PUT", "/lock?sync=true&timeout=300ms", b"v", {"If-None-Match": "*"}).status == 504
    set_file_limit(node, resource.RLIM_INFINITY)
    assert node.call("PUT", "/lock?sync=true", b"v", {"If-None-Match": "*"}).status == 412
    kill([node])
    assert get(site.start(0)[0], "/lock") == b"held"


def test_a_journal_whose_files_are_deleted_is_written_again(site):
    node, = site.start(0, every="off")
    put(node, "/old?sync=true", b"v")
    for path in site.files(0, "journal*"):
        path.unlink()
    until(lambda: has_logged(node, "has disappeared"), "it notices")
    until(lambda: node.call("PUT", "/new?sync=true", b"v").status < 300, "synced writes work")
    stop([node])
    node, = site.start(0, every="off")
    assert (get(node, "/old"), get(node, "/new")) == (b"v", b"v")


def test_recover_lists_two_histories_and_keeps_the_chosen_one(site):
    for number, keys in enumerate(["ab", "c"]):
        node, = site.start(number)
        for key in keys:
            put(node, f"/{key}?sync=true", b"v")
        stop([node])
    older, newer = site.start(0, 1, arguments=("--expect", "2"), is_ready=False)
    until(lambda: "different history" in awaited(older), "the nodes ask")
    until(lambda: all("keys" in each for each in older.call("GET", "/v1/cluster").json()["saved_data"]), "both are in")
    listing = run_kvd("recover", older.url, "--dry-run")
    assert listing.returncode == 0 and "about 2 keys" in listing.stdout and "about 1 key," in listing.stdout
    assert run_kvd("recover", older.url, "--yes").returncode == 1
    assert run_kvd("recover", older.url, "--keep", "--yes").returncode == 0
    until(lambda: is_serving(newer), "the cluster starts", 20)
    assert [get(newer, f"/{key}") for key in "abc"] == [b"v", b"v", 404]
    assert site.files(1, "journal-*.ignored")


def test_recover_takes_only_damaged_partitions_from_the_snapshot(site):
    node, = site.start(0)
    put(node, "/damaged?sync=true", b"victim")
    put(node, "/deleted", b"v")
    stop([node])
    node, = site.start(0)
    assert node.call("DELETE", "/deleted?sync=true").status == 204
    kill([node])
    for path in site.files(0, "journal-*"):
        path.write_bytes(path.read_bytes().replace(b"victim", b"VICTIM"))
    node, = site.start(0, is_ready=False)
    until(lambda: "is damaged" in awaited(node), "it asks")
    assert run_kvd("recover", node.url, "--yes").returncode == 0
    until(lambda: is_serving(node), "it continues", 20)
    assert (get(node, "/damaged"), get(node, "/deleted"), restored(node)["complete"]) == (b"victim", 404, False)
