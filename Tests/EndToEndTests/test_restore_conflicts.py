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
