"""`kvd restore --map` and `--prefix`."""

from commands import Commands
from data_directories import get, put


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
