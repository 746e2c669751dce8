"""No decision of kvd loses saved data: directories of different origins, busy nodes, and slow or full disks."""

import resource
import shutil
import signal
import socket
from contextlib import ExitStack

import pytest

from data_directories import awaited, get, is_serving, kill, put, stop, until_saved
from node import run_kvd, until
from tracing import traced


def run_alone(site, number, key, **options):
    node, = site.start(number, **options)
    put(node, key, b"v")
    stop([node])


def start_all(site, *numbers, **options):
    return site.start(*numbers, arguments=("--expect", str(len(numbers))), is_ready=False, **options)


def recover(node):
    assert run_kvd("recover", node.url, "--yes").returncode == 0


def until_serving(nodes):
    until(lambda: all(map(is_serving, nodes)), "the nodes are ready", 40)


def with_slow_files(site, number, seconds):
    """A binary whose first mapping of a node's snapshots is delayed."""
    return traced(site.folder, "mmap", f"delay_enter={seconds}s:when=1", site.files(number))


def limit_file_size(size):
    return lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (size, size))


@pytest.mark.extended
@pytest.mark.parametrize("origin", ["unrelated", "copied"])
def test_the_operator_decides_between_two_histories(site, origin):
    run_alone(site, 0, "/shared")
    if origin == "copied":
        shutil.copytree(site.folder / "0", site.folder / "1")
    run_alone(site, 0, "/wanted")
    run_alone(site, 1, "/other")
    wanted, other = start_all(site, 0, 1)
    until(lambda: "different history" in awaited(wanted), "the node asks")
    assert not is_serving(wanted) and not is_serving(other)
    kill([other])
    fresh, = site.start(2, is_ready=False)
    until(lambda: "newer data" in awaited(wanted), "it has forgotten the other node", 20)
    recover(wanted)
    until_serving([wanted, fresh])
    assert [get(fresh, key) for key in ("/shared", "/wanted", "/other")] == [b"v", b"v", 404]


def test_the_majority_does_not_give_way_to_a_branch_unasked(site):
    nodes = start_all(site, 0, 1, 2)
    until_serving(nodes)
    put(nodes[0], "/shared?sync=true&w=all", b"v")
    site.until_keepers(0, 1, 2)
    nodes[0].send_signal(signal.SIGSTOP)
    for number in range(3):
        put(nodes[1], f"/majority{number}?sync=true", b"v")
    kill(nodes)
    branch, = site.start(0, is_ready=False)
    awaited(branch)
    recover(branch)
    put(branch, "/branch?sync=true", b"v")
    kill([branch])
    nodes = start_all(site, 0, 1, 2)
    until(lambda: "different history" in awaited(nodes[0]), "the branch asks")
    until(lambda: "--keep" in run_kvd("recover", nodes[1].url, "--yes").stderr, "the majority refuses")
    assert run_kvd("recover", nodes[1].url, "--yes", "--keep").returncode == 0
    until_serving(nodes[1:])
    assert get(nodes[1], "/majority2") == b"v"


def test_data_of_another_cluster_name_loses_and_is_kept(site):
    run_alone(site, 0, "/wanted")
    name, site.cluster = site.cluster, site.cluster + "-trial"
    run_alone(site, 1, "/trial")
    site.cluster = name
    nodes = start_all(site, 0, 1)
    until_serving(nodes)
    assert (get(nodes[1], "/wanted"), get(nodes[1], "/trial")) == (b"v", 404)
    until(lambda: site.files(1, "*-final.kvd.ignored"), "the file is set aside")


def test_a_node_asks_before_it_joins_a_cluster_that_restored_other_data(site):
    run_alone(site, 0, "/wanted")
    run_alone(site, 1, "/other")
    site.start(1)
    wanted, = site.start(0, is_ready=False)
    until(lambda: "stop that cluster's nodes" in awaited(wanted), "the node asks")
    assert not site.files(0, "*.ignored")
    recover(wanted)
    until_serving([wanted])
    assert get(wanted, "/other") == b"v"
    until(lambda: site.files(0, "*-final.kvd.ignored"), "the file is set aside")


def test_a_renamed_cluster_keeps_its_data(site):
    run_alone(site, 0, "/k")
    site.cluster += "-renamed"
    assert get(site.start(0)[0], "/k") == b"v"


@pytest.mark.extended
def test_a_copy_of_a_directory_gets_an_id_of_its_own(site):
    def ids():
        return {(site.folder / name / "state").read_text().splitlines()[1] for name in "01"}

    run_alone(site, 0, "/k")
    shutil.copytree(site.folder / "0", site.folder / "1")
    until_serving(start_all(site, 0, 1))
    until(lambda: len(ids()) == 2, "the ids differ", 30)


def test_a_node_on_a_backup_of_a_running_member_keeps_the_old_journal(site):
    run_alone(site, 0, "/deleted-by-mistake")
    backup, saved = site.folder / "1", site.folder / "saved.kvd"
    shutil.copytree(site.folder / "0", backup)
    segments = site.files(1, "journal-*")
    node, = site.start(0)
    assert node.call("DELETE", "/deleted-by-mistake").status == 204
    copy, = site.start(1)
    until(lambda: not any(path.exists() for path in segments), "the journal is replaced", 30)
    kill([copy])
    assert run_kvd("snapshot", str(saved), "--from", str(backup), "--set-aside", "before-loss").returncode == 0
    assert b"deleted-by-mistake" in saved.read_bytes()


def test_an_empty_node_waits_for_one_that_verifies_its_snapshot(site):
    run_alone(site, 0, "/k")
    site.drop_journals(0)
    slow, = site.start(0, is_ready=False, binary=with_slow_files(site, 0, seconds=3))
    assert "verifying" in awaited(slow)
    empty, = site.start(1)
    assert get(empty, "/k") == b"v"


@pytest.mark.extended
def test_an_empty_node_waits_for_one_that_opens_its_directory(site):
    run_alone(site, 0, "/k")
    binary = traced(site.folder, "flock", "delay_enter=3s:when=1")
    slow, = site.start(0, is_ready=False, binary=binary)
    until(lambda: b"opening its --data-dir" in slow.call("GET", "/readyz?verbose").body, "it says what it waits for")
    empty, = site.start(1)
    assert get(empty, "/k") == b"v"


@pytest.mark.extended
def test_a_crash_just_after_a_snapshot_sets_nothing_aside(site):
    node, = site.start(0, every="1s")
    put(node, "/k", b"0")
    until_saved(node)
    earlier = site.files(0)
    while site.files(0)[-1] in earlier:
        put(node, "/k?op=incr&sync=true", b"")
    kill([node])
    node, = site.start(0, every="1s")
    for value in b"a", b"b":
        put(node, "/k", value)
        until_saved(node)
    assert site.files(0, "*.before-loss") == []


def test_a_snapshot_that_is_ahead_of_the_journal_is_set_aside(site):
    node, = site.start(0, every="1s")
    put(node, "/early?sync=true", b"v")
    journal = {path: path.read_bytes() for path in site.files(0, "journal*")}
    # The first write may get into a snapshot that began earlier. Such a file is set aside only when it is rotated out.
    for key in ("/late", "/later"):
        put(node, key, b"v")
        until_saved(node)
    kill([node])
    for path, contents in journal.items():
        path.write_bytes(contents)
    # The later writes are to look unsynced. With this file, their absence would count as damage.
    hint, = site.files(0, "durable")
    hint.unlink()
    node, = site.start(0)
    assert (get(node, "/early"), get(node, "/late")) == (b"v", 404)
    until(lambda: any(b"late" in path.read_bytes() for path in site.files(0, "*.kvd.before-loss")), "it is set aside")


@pytest.mark.extended
def test_a_hung_disk_blocks_no_other_node_and_is_reported(site):
    nodes = site.start(0, 1, 2)
    put(nodes[0], "/k", b"v")
    site.until_keepers(0, 1, 2)
    stop(nodes)
    site.drop_journals(0, 1, 2)
    three = ("--expect", "3")
    hung, = site.start(0, is_ready=False, binary=with_slow_files(site, 0, seconds=25), arguments=three)
    sound, _ = site.start(1, 2, arguments=three)
    assert get(sound, "/k") == b"v"
    until(lambda: is_serving(hung) and b"disk does not respond" in hung.call("GET", "/readyz?verbose").body,
          "the disk is reported", 20)


@pytest.mark.extended
def test_a_full_disk_blocks_no_other_node_and_is_reported(site):
    three = ("--expect", "3")
    nodes = site.start(0, 1, 2, arguments=three)
    put(nodes[0], "/k?sync=true", b"v")
    site.until_keepers(0, 1, 2)
    stop(nodes)
    full, = site.start(0, is_ready=False, confine=limit_file_size(0), arguments=three)
    sound = site.start(1, 2, arguments=three)
    put(sound[0], "/later?sync=true", b"v")
    until(lambda: b"\nkvd_snapshot_failed 1\n" in full.call("GET", "/metrics").body, "the disk is reported")
    assert not full.is_ready()
    stop([full, *sound])
    nodes = start_all(site, 0, 1, 2)
    until_serving(nodes)
    assert (get(nodes[0], "/k"), get(nodes[0], "/later")) == (b"v", b"v")


def test_a_node_saves_at_its_connection_limit(site):
    node, = site.start(0, every="1s", limits={"connections": 20})
    with node.connect() as writer, ExitStack() as stack:
        assert writer.call("PUT", "/k", b"v").status == 201
        # One at a time, since the cores accept connections independently.
        statuses = [stack.enter_context(node.connect()).call("GET", "/livez").status for _ in range(30)]
        assert 503 in statuses
        until_saved(node)
        assert writer.call("PUT", "/last", b"v").status == 201
        stop([node])
    assert get(site.start(0)[0], "/last") == b"v"


@pytest.mark.both_backends
def test_refused_connections_leave_descriptors_for_saving(site):
    node, = site.start(0, every="1s", limits={"lingerTimeout": 60_000},
                       confine=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256)))
    with node.connect() as writer, ExitStack() as stack:
        assert writer.call("PUT", "/k", b"v").status == 201
        for _ in range(400):
            stack.enter_context(socket.create_connection(node.address))
        until_saved(node)
        assert writer.call("PUT", "/last?sync=true", b"v").status == 201


@pytest.mark.extended
@pytest.mark.timeout(180)
def test_snapshots_with_lost_partitions_are_never_deleted(site):
    nodes = start_all(site, *range(5), every="1s", limits={"abandonAfter": 3000})
    until_serving(nodes)
    keys = [f"order-{number:03}" for number in range(100)]
    for key in keys:
        put(nodes[0], f"/{key}", b"v")
    keepers = until(lambda: len(found := [number for number in range(5) if site.files(number)]) >= 3 and found,
                    "the keepers have saved", 30)
    survivors = keepers[-2:]
    node = nodes[survivors[0]]
    until_saved(node)
    kill([each for number, each in enumerate(nodes) if number not in survivors])
    until(lambda: not is_serving(node), "it has lost its majority")
    until(lambda: run_kvd("recover", node.url, "--yes").returncode == 0 and is_serving(node), "it continues", 60)
    for _ in range(2):
        put(node, "/changing", b"v")
        until_saved(node)
    until_saved(node)
    assert 404 in {get(node, f"/{key}") for key in keys}
    kept = b"".join(path.read_bytes() for path in site.files(survivors[0], "*.before-loss"))
    assert [key for key in keys if key.encode() not in kept] == []
