"""Restores that conflict with the settings in the file, or with what the cluster already has."""

import pytest

from commands import Commands
from data_directories import get, kill, put
from maps import call, configure, count, store
from node import until
from queues import Queue

MAP = "/v1/maps/m"


@pytest.fixture
def file(tmp_path):
    return tmp_path / "backup.kvd"


def test_a_drained_queue_does_not_finish_the_jobs_of_another_log(start, file):
    old = Queue(start()).configure(trim=True)
    old.add(["v" * 1000] * 20)
    old.drain()
    until(lambda: not call(old.node, "GET", old.path)["messages"], "the log is trimmed")
    Commands(old.node)("snapshot", file)
    new = old.at(start())
    new.add(range(10))
    assert Commands(new.node).run("restore", file).returncode == 0
    assert len(new.drain()) == 10


def test_a_log_with_other_messages_is_kept_with_a_warning(start, file):
    source, target = start("--cores", "1"), start("--cores", "1")
    for node, message in (source, "saved"), (target, "new"):
        assert node.call("POST", "/v1/logs/orders", message).status == 201
    Commands(source)("snapshot", file)
    Commands(source)("restore", file)
    done = Commands(target).run("restore", file)
    assert done.returncode == 0 and b'log "orders" has other messages' in done.stderr


@pytest.mark.extended
def test_hidden_keys_stay_hidden_after_the_settings_of_their_map_were_reclaimed(start, file):
    source, target = start("--cores", "1"), start("--cores", "1")
    configure(source, MAP, mode="atomic")
    store(source, MAP, {"both": "old", "hidden": "old"})
    configure(source, MAP, mode="replicated")
    store(source, MAP, {"both": "new"})
    for number in range(1024):
        configure(source, f"/v1/maps/other{number}", ttl="0")
    Commands(source)("snapshot", file)
    Commands(target)("restore", file, "--map", "m")
    assert (get(target, f"{MAP}/both"), get(target, f"{MAP}/hidden")) == (b"new", 404)
    assert "hidden" not in Commands(source)("export")


def settings(node):
    return call(node, "GET", MAP)["settings"]


@pytest.mark.parametrize("way", ["command", "option", "directory", "post", "repeated"])
@pytest.mark.parametrize("mode, limit", [("replicated", {"quota": "8KiB"}), ("atomic", {"sync": True})],
                         ids=["quota", "sync"])
def test_the_settings_of_a_backup_do_not_refuse_its_data(start, site, file, mode, limit, way):
    source = start()
    configure(source, MAP, mode=mode)
    store(source, MAP, {f"k{n}": "v" * 1000 for n in range(30)} | {"medium": "v" * 20_000})
    put(source, f"{MAP}/long", b"v" * 1_200_000)
    saved = configure(source, MAP, **limit)
    Commands(source)("snapshot", file)
    arguments = ("--restore", str(file)) if way in ("option", "directory") else ()
    target = site.start(0, arguments=arguments)[0] if way == "directory" else start(*arguments)
    if way in ("post", "repeated"):
        call(target, "POST", "/v1/snapshot" + ("?stage=first" if way == "repeated" else ""), file.read_bytes())
    if way in ("command", "repeated"):
        Commands(target)("restore", file)
    assert (count(target, MAP), settings(target)) == (32, saved)
    assert Commands(target)("restore", file) == "0 written, 32 kept\n"
    changed = configure(target, MAP, quota=None, sync=None, ttl="1h")
    Commands(target)("restore", file)
    assert settings(target) == changed


def test_an_existing_quota_refuses_only_the_keys_of_its_map(start, file):
    source, target = start(), start()
    store(source, MAP, {f"k{n}": "v" * 15_000 for n in range(40)})
    store(source, "/v1/maps/other", [f"k{n}" for n in range(100)])
    Commands(source)("snapshot", file)
    configure(target, MAP, quota="8KiB")
    done = Commands(target).run("restore", file)
    assert done.returncode == 1 and b"quota" in done.stderr and b"40 failed" in done.stdout
    assert count(target, "/v1/maps/other") == 100


@pytest.mark.parametrize("mode", ["atomic", "cache"])
def test_a_restored_mode_does_not_hide_existing_keys(start, file, mode):
    node = start()
    saved = configure(node, MAP, mode=mode, quota="1MiB")
    put(node, f"{MAP}/old", b"1")
    Commands(node)("snapshot", file)
    call(node, "DELETE", MAP)
    put(node, f"{MAP}/new", b"2")
    done = Commands(node).run("restore", file, "--map", "m")
    assert (get(node, f"{MAP}/old"), get(node, f"{MAP}/new")) == (b"1", b"2")
    assert done.returncode == 0 and b"keeps the mode" in done.stderr
    assert settings(node) == saved | {"mode": "replicated"}
    Commands(node)("restore", file, "--replace")
    assert settings(node) == saved


@pytest.mark.extended
@pytest.mark.parametrize("size", [1, 3])
def test_keys_that_were_restored_into_a_synced_map_survive_a_crash(start, site, file, size):
    source, nodes = start(), site.start(*range(size), every="off")
    configure(source, MAP, mode="atomic")
    store(source, MAP, [f"k{n}" for n in range(50)])
    saved = configure(source, MAP, sync=True)
    Commands(source)("snapshot", file)
    put(nodes[0], "/first?sync=true", b"v")
    Commands(nodes[0])("restore", file)
    kill(nodes)
    node = site.start(*range(size), every="off")[0]
    assert (count(node, MAP), settings(node)) == (50, saved)
