"""The journal of `--data-dir`, without snapshots."""

import resource
import shutil
import signal

import pytest

from buffers import peak_bytes
from data_directories import awaited, get, is_serving, join_other_data, kill, metric, put, restored, stop, values, write
from node import lasts, run_kvd, until


def start(site, *numbers, **options):
    return site.start(*numbers, every="off", **options)


def member_states(node):
    return [member["state"] for member in node.call("GET", "/v1/cluster").json()["members"]]


def crash(nodes, victims=None):
    """Waits for the promised second first, and for longer if the disks say that they are behind."""
    put(nodes[0], "/barrier?sync=true", b"v")
    lasts(1)
    until(lambda: all(metric(node, "kvd_journal_lag_seconds") < 0.5 for node in nodes), "the disks keep up")
    kill(victims or nodes)


def damage(site, number, text):
    for path in site.files(number, "journal-*"):
        path.write_bytes(path.read_bytes().replace(text, text.upper()))


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("end", [stop, crash])
def test_data_and_revisions_survive_restarts(site, count, end):
    nodes = start(site, *range(count))
    assert nodes[0].call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}').status == 200
    for life in range(1, 3):
        write(nodes[0], f"life {life}")
        put(nodes[0], "/v1/maps/bank/a?ttl=1h", b"%d" % life * (2 << 20))
        put(nodes[0], "/deleted?sync=true", b"v")
        assert nodes[0].call("DELETE", "/deleted").status == 204
        assert nodes[0].call("POST", "/v1/logs/l", b"m").json()["position"] == life
        first = nodes[0].call("POST", "/n?op=incr", b"", {"Idempotency-Key": f"{life}"})
        end(nodes)
        nodes = start(site, *range(count), arguments=("--cores", f"{life * 2 - 1}"))
        assert values(nodes[0]) == {f"life {life}"} and get(nodes[0], "/deleted") == 404
        assert get(nodes[0], "/v1/maps/bank/a") == b"%d" % life * (2 << 20)
        assert nodes[0].call("POST", "/n?op=incr", b"", {"Idempotency-Key": f"{life}"}).body == first.body
        assert get(nodes[0], "/n") == b"%d" % life
        assert restored(nodes[0])["final"] == (end is stop) and restored(nodes[0])["complete"]
    assert not site.files(0)


@pytest.mark.extended
def test_an_orderly_restart_with_large_journals_is_not_reported_as_a_loss(site):
    """While the journals are scanned, the new cluster assigns its empty partitions. No copy is outdated by that."""
    nodes = start(site, 0, 1, 2)
    write(nodes[0], "v")
    for number in range(40):
        put(nodes[0], f"/large{number}", bytes(1 << 20))
    for life in range(3):
        stop(nodes)
        nodes = start(site, 0, 1, 2)
        assert restored(nodes[0])["final"], f"restart {life}"
    assert values(nodes[0]) == {"v"}


@pytest.mark.extended
def test_a_crashed_majority_returns_at_other_addresses(site):
    nodes = start(site, *range(5), arguments=("--expect", "5"))
    write(nodes[0], "v")
    crash(nodes, nodes[2:])
    start(site, 2, 3, 4)
    until(lambda: values(nodes[0]) == {"v"}, "all keys are back", 30)
    lost = nodes[0].call("GET", "/v1/lost").json()
    assert lost["partitions"] == [] and lost["incomplete"] != []


def test_checkpoints_bound_the_journal(site):
    node, = start(site, 0)
    for number in range(20):
        write(node, f"{number:1000}")
        put(node, "/barrier?sync=true", b"v")
    until(lambda: metric(node, "kvd_journal_bytes") < 14 << 20, "old segments are deleted")
    crash([node])
    assert values(start(site, 0)[0]) == {f"{19:1000}"}


@pytest.mark.extended
def test_a_checkpoint_copies_few_large_values_at_once(site):
    node, = start(site, 0, memory="256MiB")
    idle, count, size = node.resident_bytes(), 12, 15 << 20
    for number in range(count):
        put(node, f"/{number}", bytes(size))
    put(node, "/barrier?sync=true", b"v")
    # The checkpoint runs at full speed only while no requests arrive, including those that ask whether it has ended.
    lasts(3)
    assert peak_bytes(node) - idle < (count + 4) * size


@pytest.mark.parametrize("content", [None, b"kvdjrnl"])
def test_a_node_returns_without_its_list_of_segments(site, content):
    node, = start(site, 0)
    write(node, "v")
    crash([node])
    path, = site.files(0, "journal")
    path.unlink() if content is None else path.write_bytes(content)
    node, = start(site, 0)
    assert values(node) == {"v"} and node.call("GET", "/v1/lost").json()["incomplete"] == []
    assert any(event.get("file") == str(path) for event in node.events)


@pytest.mark.extended
def test_a_full_cache_accepts_writes_right_after_a_restart(site):
    options = {"memory": "48MiB", "arguments": ["--evict", "lru"]}
    node, = start(site, 0, **options)
    write(node, "v" * 1000, 60_000)
    stop([node])
    node, = start(site, 0, **options)
    assert {node.call("PUT", f"/new{number}", b"v" * 1000).status for number in range(2000)} == {201}


def test_sigkill_after_sigterm_loses_no_write_of_a_node_with_the_only_copies(site):
    node, = start(site, 0, limits={"leaveDelay": 60_000})
    put(node, "/k0?sync=true", b"v")
    node.send_signal(signal.SIGTERM)
    until(lambda: not node.is_ready(), "it is leaving")
    write(node, "last", 500)
    kill([node])
    assert values(start(site, 0)[0], 500) == {"last"}


@pytest.mark.extended
def test_a_harmless_crash_of_a_majority_sets_no_file_aside(site):
    nodes = site.start(0, 1, 2, every="1s")
    write(nodes[0], "v")
    until(lambda: site.files(0), "a snapshot", 30)
    crash(nodes, nodes[1:])
    old = set(site.files(0))
    site.start(1, 2, every="1s")

    def are_replaced():
        nodes[0].call("PUT", "/changing", b"v")
        return not old & set(site.files(0))

    until(are_replaced, "the old snapshots are replaced", 30)
    assert values(nodes[0]) == {"v"} and [path for n in range(3) for path in site.files(n, "*.before-loss")] == []


def test_a_node_that_lost_its_disk_and_started_first_does_not_replace_the_data(site):
    nodes = start(site, 0, 1, 2)
    write(nodes[0], "v")
    crash(nodes)
    shutil.rmtree(site.folder / "0")
    blank, = start(site, 0)
    put(blank, "/new", b"v")
    nodes = start(site, 1, 2, is_ready=False)
    until(lambda: all("stop that cluster" in awaited(node) for node in nodes), "the others ask the operator")
    until(lambda: not is_serving(blank), "the cluster without the data steps back")
    kill([blank])
    shutil.rmtree(site.folder / "0")
    start(site, 0)
    until(lambda: is_serving(nodes[0]) and values(nodes[0]) == {"v"}, "the data is back", 20)


@pytest.mark.extended
def test_a_journal_that_was_set_aside_can_be_brought_back(site):
    node, = start(site, 0)
    write(node, "v")
    crash([node])
    other, = start(site, 1)
    put(other, "/new", b"v")
    node, = start(site, 0, is_ready=False)
    join_other_data(node)
    ignored = until(lambda: site.files(0, "journal-*.ignored"), "the journal is set aside")
    kill([node, other])
    (site.folder / "2").mkdir()
    for path in ignored:
        path.rename(site.folder / "2" / path.stem)
    node, = start(site, 2, is_ready=False)
    assert "kvd recover" in awaited(node)
    assert run_kvd("recover", node.url[len("http://"):], "--yes").returncode == 0
    until(lambda: is_serving(node), "it continues", 20)
    assert values(node) == {"v"}


def test_a_damaged_journal_is_used_only_on_request(site):
    node, = start(site, 0)
    put(node, "/a", b"intact")
    put(node, "/b", b"victim")
    stop([node])
    damage(site, 0, b"victim")
    node, = start(site, 0, is_ready=False)
    until(lambda: "journal of n0 is damaged" in awaited(node), "it names the cause")
    assert not node.is_ready()
    assert run_kvd("recover", node.url[len("http://"):], "--yes").returncode == 0
    until(lambda: is_serving(node), "it continues", 20)
    assert (get(node, "/a"), get(node, "/b"), restored(node)["complete"]) == (b"intact", 404, False)
    until(lambda: site.files(0, "journal-*.before-loss"), "the files are set aside")


@pytest.mark.extended
def test_journals_are_restored_into_the_unwritten_cluster_of_a_node_that_lost_its_disk(site):
    nodes = start(site, 0, 1, 2)
    write(nodes[0], "v")
    crash(nodes)
    shutil.rmtree(site.folder / "0")
    blank, = start(site, 0)
    first, = start(site, 1, is_ready=False)
    until(lambda: "--data-dir" in awaited(first), "one journal of three does not suffice")
    start(site, 2)
    until(lambda: is_serving(blank) and values(blank) == {"v"}, "the data is back", 20)


@pytest.mark.extended
@pytest.mark.parametrize("is_absent", [False, True])
def test_a_cluster_returns_without_one_of_its_disks(site, is_absent):
    nodes = start(site, 0, 1, 2, arguments=("--expect", "3"))
    write(nodes[0], "victim")
    crash(nodes)
    damage(site, 2, b"victim")
    assert values(start(site, *range(2 if is_absent else 3))[-1]) == {"victim"}


@pytest.mark.extended
@pytest.mark.parametrize("role", ["goose", "duck"])
def test_a_node_that_was_paused_while_the_others_restarted_joins_them(site, role):
    nodes = start(site, 0, 1, 2, arguments=("--expect", "3"))
    write(nodes[0], "old")
    roles = {member["name"]: member["role"] for member in nodes[0].call("GET", "/v1/cluster").json()["members"]}
    *numbers, number = sorted(range(3), key=lambda number: roles[f"n{number}"] == role)
    paused = nodes[number]
    crash(nodes, [nodes[number] for number in numbers])
    paused.send_signal(signal.SIGSTOP)
    others = start(site, *numbers)
    write(others[0], "new")
    paused.send_signal(signal.SIGCONT)
    until(lambda: sorted(member_states(others[0])) == ["active"] * 3 and is_serving(paused), "it has joined", 30)
    assert values(paused) == {"new"}
    assert [event for node in others for event in node.events if event.get("type") == "RIVAL"] == []


@pytest.mark.extended
def test_two_of_three_expected_nodes_return_and_need_each_other(site):
    nodes = start(site, 0, 1, 2, arguments=("--expect", "3"))
    write(nodes[0], "v")
    crash(nodes)
    nodes = start(site, 0, 1, arguments=("--expect", "3"))
    assert values(nodes[0]) == {"v"} and sorted(member_states(nodes[0])) == ["active", "active", "down"]
    assert sum(member["voter"] for member in nodes[0].call("GET", "/v1/cluster").json()["members"]) == 2
    until(lambda: all(b'"Unhealthy"' in node.call("GET", "/v1/cluster").body for node in nodes), "it is missed")
    assert run_kvd("recover", nodes[0].url[len("http://"):], "--lost", "n2", "--yes").returncode == 0
    until(lambda: member_states(nodes[0]) == ["active"] * 2, "the operator has removed the third node", 20)
    # After a restart of one, the roster has only these two. They are the whole cluster, although they expect three.
    stop(nodes[1:])
    nodes[1:] = site.start(1, arguments=("--expect", "3"))
    write(nodes[0], "v", query="?sync=true")
    crash(nodes)
    assert values(start(site, 0, 1, arguments=("--expect", "3"))[0]) == {"v"}


def test_a_node_that_could_not_leave_counts_for_the_majority_of_a_restart(site):
    nodes = start(site, 0, 1, 2, arguments=("--expect", "3"))
    write(nodes[0], "v")
    site.until_keepers(0, 1, 2)
    # If the third node were known to be dead, the second could leave.
    nodes[2].send_signal(signal.SIGSTOP)
    until(lambda: "down" in member_states(nodes[0]), "the third node is down")
    nodes[1].send_signal(signal.SIGTERM)
    until(lambda: "leaving" in member_states(nodes[0]), "the second node tries to leave")
    crash(nodes[:2], nodes)
    nodes = start(site, 0, 1)
    assert values(nodes[0]) == {"v"} and sorted(member_states(nodes[0])) == ["active", "active", "down"]


def test_a_full_disk_delays_only_synced_writes(site):
    node, = start(site, 0, confine=lambda: signal.signal(signal.SIGXFSZ, signal.SIG_IGN))
    put(node, "/k?sync=true", b"old")
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (1000, resource.RLIM_INFINITY))
    assert node.call("PUT", "/other?sync=true&timeout=200ms", b"v").status == 504
    assert node.call("PUT", "/k", b"new").status < 300
    until(lambda: metric(node, "kvd_journal_lag_seconds") > 1 and metric(node, "kvd_journal_failed") == 1, "it says so")
    assert b"[!]journal:" in node.call("GET", "/readyz?verbose").body
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
    crash([node])
    assert get(start(site, 0)[0], "/k") == b"new"
