"""`kvd restore --map` and `--prefix`."""

import json

import pytest

from commands import Commands
from data_directories import get, put
from maps import call, configure


def test_only_the_selected_keys_are_restored(start, tmp_path):
    source, target, file = start(), start(), str(tmp_path / "backup.kvd")
    put(source, "/v1/maps/bank", b'{"mode":"atomic"}')
    put(source, "/v1/maps/bank2", b'{"ttl":"1h"}')
    for key in "bank/a1", "bank/b1", "bank2/a1", "default/a1", "default/b1":
        put(source, f"/v1/maps/{key}", b"v")
    put(source, "/v1/maps/bank/large", b"x" * (2 << 20))
    assert source.call("POST", "/v1/logs/bank", b"m").status == 201
    Commands(source)("snapshot", file)
    kvd = Commands(target)
    assert kvd("restore", file, "--map", "default", "--prefix", "a") == "1 written\n"
    assert (get(target, "/a1"), get(target, "/b1")) == (b"v", 404)
    assert kvd("restore", file, "--map", "bank") == "3 written\n"
    assert "atomic" in kvd("map", "bank") and "bank2" not in kvd("maps") and "bank" not in kvd("logs")
    kvd("del", "a1", "--map", "bank")
    assert kvd("restore", file, "--map", "bank", "--prefix", "a") == "1 written\n"
    assert 'no keys in map "typo"' in kvd.error("restore", file, "--map", "typo")
    assert "--map" in kvd.error("restore", file, "--prefix", "a", code=64)


@pytest.mark.parametrize("options", [(), ("--map", "m")], ids=["all", "one"])
@pytest.mark.parametrize("settings", [{"mode": "atomic"}, {"ttl": "1h", "lease": True}], ids=json.dumps)
def test_a_deleted_map_gets_its_settings_back(start, tmp_path, settings, options):
    node, file = start(), str(tmp_path / "backup.kvd")
    kvd, saved = Commands(node), configure(node, "/v1/maps/m", **settings)
    put(node, "/v1/maps/m/k", b"v")
    kvd("snapshot", file)
    call(node, "DELETE", "/v1/maps/m")
    metrics = node.call("GET", "/metrics").body
    kvd("restore", file, *options)
    assert (call(node, "GET", "/v1/maps/m")["settings"], get(node, "/v1/maps/m/k")) == (saved, b"v")
    assert b'map="m"' not in metrics
    changed = configure(node, "/v1/maps/m", ttl="2h")
    kvd("restore", file, *options)
    assert call(node, "GET", "/v1/maps/m")["settings"] == changed
