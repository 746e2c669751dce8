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
    old.add(range(20))
    old.drain()
    until(lambda: " 0 messages" in Commands(old.node)("snapshot", file, "--force"), "the log is trimmed")
    new = old.at(start())
    new.add(range(10))
    Commands(new.node)("restore", file)
    assert len(new.drain()) == 10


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
