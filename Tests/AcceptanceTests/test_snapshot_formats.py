"""Snapshots pass between this version and each release that has them."""

import json
import subprocess

import pytest

import snapshots
from node import BINARY, run_kvd


@pytest.mark.parametrize("direction", ["upgrade", "downgrade"])
def test_a_snapshot_restores_completely(start, released, tmp_path, direction):
    if subprocess.run([released, "--version"], capture_output=True, text=True).stdout.strip() == "0.1.0":
        pytest.skip("0.1.0 has no snapshots")
    writer, reader = (released, BINARY) if direction == "upgrade" else (BINARY, released)
    old, new, file = start(binary=writer), start(binary=reader), tmp_path / "file"
    assert old.call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}').status == 200
    for target, size in (("/k", 1), ("/v1/maps/bank/a", 100), ("/v1/maps/m/long", 3 << 20), ("/mortal?ttl=1h", 0)):
        assert old.call("PUT", target, b"x" * size, {"Content-Type": "image/png"}).status == 201
    assert old.call("POST", "/v1/logs/l?split=lines", b"one\ntwo\n").status == 201
    subprocess.run([writer, "snapshot", file, "--node", old.url], check=True)
    assert "4 keys, 2 messages" in run_kvd("snapshot", "--check", str(file)).stdout
    subprocess.run([reader, "restore", file, "--to", new.url], check=True)

    def contents(data):
        saved = snapshots.read(data)
        values = {key: (one.value, one.content_type, bool(one.expiry)) for key, one in saved.values.items()}
        return values, saved.maps, saved.logs

    assert contents(new.call("GET", "/v1/snapshot").body) == contents(file.read_bytes())


def test_the_steps_of_a_downgrade_keep_messages_and_settings(start, released, tmp_path):
    """See "Downgrades" in docs/upgrades.md."""
    if subprocess.run([released, "--version"], capture_output=True, text=True).stdout.strip() != "0.4.0":
        pytest.skip("the steps are for 0.4.0")
    current, older, file = start(), start(binary=released), tmp_path / "file"
    settings = {"lease": True, "read": "linearizable", "cache-control": "max-age=60"}
    assert current.call("PUT", "/v1/maps/bank", json.dumps({"mode": "atomic", **settings}).encode()).status == 200
    assert current.call("PUT", "/v1/maps/bank/a", b"100").status == 201
    assert current.call("POST", "/v1/logs/jobs?split=lines", b"one\ntwo\n").status == 201
    assert current.call("PUT", "/v1/logs/jobs?group=workers", b"{}").status == 201

    assert current.call("DELETE", "/v1/logs/jobs?group=workers").status == 204
    assert current.call("PATCH", "/v1/maps/bank", json.dumps(dict.fromkeys(settings)).encode()).status == 200
    subprocess.run([BINARY, "snapshot", file, "--node", current.url], check=True)
    subprocess.run([released, "restore", file, "--to", older.url], check=True)

    assert json.loads(older.call("GET", "/v1/maps/bank").body)["settings"]["mode"] == "atomic"
    assert older.call("GET", "/v1/maps/bank/a").body == b"100"
    assert len(json.loads(older.call("GET", "/v1/logs/jobs?from=0").body)["messages"]) == 2
