"""`kvd inspect` and `kvd snapshot --from`, which read data directories without a node."""

import json
import os
import shutil
import subprocess

import pytest

import snapshots
from commands import Commands
from data_directories import get, kill, put, stop, until_saved
from node import BINARY, run_kvd, until


def inspect(path, *options, code=0):
    done = run_kvd("inspect", str(path), "--json", *options)
    assert done.returncode == code, done
    return json.loads(done.stdout)


def convert(site, *names, options=()):
    sources = [f"--from={site.folder / str(name)}" for name in names]
    return run_kvd("snapshot", str(site.folder / "out.kvd"), "--force", *sources, *options)


def converted(site, *names, options=()):
    """The values of the snapshot by key, and the warnings."""
    done = convert(site, *names, options=options)
    assert done.returncode == 0, done
    snapshot = snapshots.read((site.folder / "out.kvd").read_bytes())
    assert snapshot.is_partial == ("partial: " in done.stderr) and not snapshot.repeated
    return {key: found.value for (_, key), found in snapshot.values.items()}, done.stderr


def contents(site):
    return {path: (path.stat().st_mtime_ns, path.read_bytes()) for path in site.files(0, "*")}


def damage(site, number, text, pattern="journal-*"):
    for path in site.files(number, pattern):
        path.write_bytes(path.read_bytes().replace(text, text.upper()))


def test_a_journal_gives_the_same_snapshot_as_its_node(site):
    node, = site.start(0, every="off")
    kvd = Commands(node)
    put(node, "/v1/maps/bank", b'{"mode":"atomic","ttl":"2h"}')
    put(node, "/v1/maps/bank/a", b"1")
    put(node, "/large", b"x" * (3 << 20))
    for value in "old", "new":
        kvd("set", "typed", value, "--type", "text/x-own", "--ttl", "1h")
    assert node.call("POST", "/typed?op=touch&ttl=3h", b"").status < 300
    put(node, "/v1/logs/trimmed", b'{"keep":{"messages":3}}')
    put(node, "/v1/logs/empty", b'{"keep":{"age":"1h"}}')
    for number in range(6):
        for log in "trimmed", "recreated":
            assert node.call("POST", f"/v1/logs/{log}", b"%d" % number * 20_001).status == 201
        if number == 3:
            assert node.call("DELETE", "/v1/logs/recreated").status == 204
    put(node, "/deleted?sync=true", b"v")
    kvd("del", "deleted")
    live = snapshots.read(kvd.run("snapshot", "-").stdout)
    stop([node])
    (site.folder / "0" / "lock").unlink()
    before = contents(site)
    assert converted(site, 0)[1] == ""
    saved = snapshots.read((site.folder / "out.kvd").read_bytes())
    assert (saved.maps, saved.values, saved.logs) == (live.maps, live.values, live.logs)
    for path in "out.kvd", "0":
        report = inspect(site.folder / path)
        assert report["maps"] == {"bank": 1, "default": 2} and report["damage"] == report["partial"] == []
        assert report["logs"] == {"empty": 0, "recreated": 2, "trimmed": 3}
    assert (report["cluster"], report["node"], report["journal"]["clean_shutdown"]) == (site.cluster, "n0", True)
    assert report["last_write"] >= live.values["default", "typed"].expiry - 3 * 3_600_000
    assert "keys: 3\n  map bank: 1\n" in kvd("inspect", str(site.folder / "0"))
    assert "Choose another" in kvd.error("snapshot", str(site.folder / "0" / "state"), "--from", str(site.folder / "0"))
    assert contents(site) == before
    assert get(site.start(1, arguments=("--restore", str(site.folder / "out.kvd")))[0], "/typed") == b"new"


def test_the_furthest_copy_wins_and_a_minority_is_partial(site):
    nodes = site.start(0, 1, 2, every="off", arguments=("--expect", "3"))
    for key in "ab":
        put(nodes[0], f"/{key}?sync=true", b"old")
    until(lambda: b"n2" in b"".join(path.read_bytes() for path in site.files(0, "journal-*")), "a manifest")
    shutil.copytree(site.folder / "0", site.folder / "stale", ignore=shutil.ignore_patterns("*.incomplete"))
    put(nodes[0], "/a?sync=true", b"newer")
    assert nodes[0].call("DELETE", "/b?sync=true").status == 204
    until(lambda: all(b"newer" in b"".join(path.read_bytes() for path in site.files(number, "journal-*"))
                      for number in range(3)), "all journals have the write")

    def is_known_as_synced():
        """Otherwise bad bytes are a torn write, which is no damage."""
        put(nodes[0], "/a?sync=true", b"newer")
        segment, = site.files(0, "journal-*")
        synced = int.from_bytes((site.folder / "0/durable").read_bytes()[:4], "little")
        return b"newer" in segment.read_bytes()[:synced]

    until(is_known_as_synced, "the first journal records that the write was synced")
    kill(nodes)
    assert converted(site, "stale", 1, 2) == converted(site, 2, 1, "stale") == ({"a": b"newer"}, "")
    assert "may have more: n0, n2" in converted(site, 1, 1)[1]
    damage(site, 0, b"newer")
    values, warnings = converted(site, 0, 1, 2)
    assert values == {"a": b"newer"} and "is damaged" in warnings and "partial: " not in warnings


def test_a_snapshot_fills_only_damaged_partitions(site):
    node, = site.start(0, every="1s")
    put(node, "/damaged?sync=true", b"fragile")
    put(node, "/deleted?sync=true", b"v")
    until_saved(node)
    kill([node])
    node, = site.start(0, every="off")
    assert node.call("DELETE", "/deleted").status == 204
    stop([node])
    damage(site, 0, b"fragile")
    values, warnings = converted(site, 0)
    assert values == {"damaged": b"fragile"} and "1 of 1024 partitions have no intact journal copy" in warnings
    assert "journal-" in inspect(site.folder / "0", code=1)["damage"][0]
    damage(site, 0, b"fragile", "*.kvd")
    assert "damaged" in inspect(site.files(0)[-1], code=1)["damage"][0]
    values, warnings = converted(site, 0)
    assert values == {} and "partial: 1 of 1024" in warnings


def test_different_histories_are_refused_also_without_journals(site):
    for number in 0, 1:
        node, = site.start(number)
        put(node, "/k?sync=true", b"%d" % number)
        stop([node])
    for _ in range(2):
        assert converted(site, 0) == ({"k": b"0"}, "")
        done = convert(site, 0, 1)
        assert done.returncode == 1 and "have different histories" in done.stderr
        site.drop_journals(0, 1)
        for path in site.folder.glob("*/lineage"):
            path.unlink()


@pytest.mark.parametrize("suffix", ["ignored", "before-loss"])
def test_segments_that_were_set_aside_are_read_on_request(site, suffix):
    for number in 0, 1:
        node, = site.start(number, every="off")
        put(node, "/k?sync=true", b"%d" % number)
        stop([node])
    moved = [path.rename(site.folder / "0" / f"{path.name}.{suffix}") for path in site.files(1, "journal-*")]
    assert converted(site, 0) == ({"k": b"0"}, "")
    assert converted(site, 0, options=("--set-aside", suffix))[0] == {"k": b"1"}
    assert inspect(site.folder / "0")["set_aside"] == sorted(path.name for path in moved)
    assert inspect(moved[0])["members"] == inspect(site.folder / "0", "--set-aside", suffix)["members"] == ["n1"]
    assert "is missing" in inspect(site.folder / "1", code=1)["damage"][0]


def test_errors_name_their_cause(site):
    node, = site.start(0)
    put(node, "/k?sync=true", b"v")
    stop([node])
    assert "No such file or directory" in convert(site, "absent").stderr
    assert "no data files" in convert(site, ".").stderr
    assert "neither a snapshot" in run_kvd("inspect", str(BINARY)).stderr
    unprivileged = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    if subprocess.run([*unprivileged, "true"], capture_output=True).returncode:
        pytest.skip("root cannot drop its capabilities here")
    for pattern in "journal", "journal-*", "state", "*-final.kvd":
        path = site.files(0, pattern)[0]
        path.chmod(0)
        done = subprocess.run([*unprivileged, BINARY, "inspect", str(path.parent)], capture_output=True, text=True)
        assert done.returncode == 1 and "Permission denied" in done.stderr and "damage" not in done.stdout + done.stderr
        path.chmod(0o600)
