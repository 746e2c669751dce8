"""Which periodic snapshots are saved and kept."""

import time

import pytest

import snapshots
from data_directories import put, stop, until_saved
from node import run_kvd, until


def newest(site, number):
    return snapshots.read(site.files(number)[-1].read_bytes())


@pytest.mark.extended
def test_unchanged_data_does_not_push_out_older_backups(site):
    node, = site.start(0, every="1s")
    put(node, "/large?ttl=1h", b"x" * (2 << 20))
    assert node.call("POST", "/v1/logs/l", b"m", {"Idempotency-Key": "1"}).status == 201
    put(node, "/order", b"v")
    until_saved(node)
    assert node.call("DELETE", "/order").status == 204
    until_saved(node)
    files, since = site.files(0), int(time.time())
    until_saved(node)
    assert site.files(0) == files
    until(lambda: int(node.call("GET", "/metrics").body.split(b"\nkvd_snapshot_timestamp_seconds ")[1].split()[0])
          > since, "the backup counts as current")
    files[1].write_bytes(b"damaged")
    spare = files[0].read_bytes()
    assert ("default", "order") in snapshots.read(spare).values
    until_saved(node)
    assert list(newest(site, 0).values) == [("default", "large")]
    stop([node])
    stop(site.start(0))
    assert files[0].read_bytes() == spare


def test_each_kind_of_change_is_saved_and_the_number_of_backups_can_be_set(site):
    node, = site.start(0, every="1s", arguments=("--snapshot-keep", "3"))
    put(node, "/k", b"v")
    until_saved(node)
    for change in [("PUT", "/v1/maps/m", b'{"ttl":"1h"}'), ("POST", "/k?op=touch&ttl=1h", b""),
                   ("POST", "/v1/logs/l", b"m"), ("PUT", "/v1/logs/l", b'{"keep":{"messages":9}}')]:
        last = site.files(0)[-1]
        assert node.call(*change).status < 300
        until(lambda last=last: site.files(0)[-1] != last, f"{change} is saved")
    stop([node])
    assert len(site.files(0)) == 3


@pytest.mark.extended
def test_a_keeper_notices_changes_of_partitions_that_it_does_not_hold(site):
    nodes = site.start(0, 1, every="1s", arguments=("--replicas", "1", "--expect", "2"))
    for value in b"old", b"new":
        put(nodes[0], "/k", value)
        for node in nodes:
            until_saved(node)
        assert [newest(site, number).values["default", "k"].value for number in (0, 1)] == [value] * 2
    for number in 0, 1:
        assert snapshots.read(site.files(number)[0].read_bytes()).values["default", "k"].value == b"old"


@pytest.mark.parametrize("count", ["0", "many"])
def test_an_invalid_number_of_backups_is_refused(tmp_path, count):
    done = run_kvd("--http", "127.0.0.1:0", "--peer", "127.0.0.1:0",
                   "--data-dir", str(tmp_path), "--snapshot-keep", count)
    assert done.returncode != 0 and "--snapshot-keep takes a number" in done.stderr
