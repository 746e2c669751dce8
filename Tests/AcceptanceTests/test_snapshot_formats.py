"""Snapshots pass between this version and each release that has them."""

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
