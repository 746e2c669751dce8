"""Memory that the kernel limits: what a node takes of it, and what it says."""

import os
from contextlib import contextmanager
from pathlib import Path

import pytest

from node import Node, run_kvd, until


@contextmanager
def control_group(limit):
    """A group below the root that limits memory, as a systemd unit's: (its files' folder, its limit's file)."""
    version1 = Path("/sys/fs/cgroup/memory")
    parent = version1 if version1.is_dir() else Path("/sys/fs/cgroup")
    outer = parent / f"kvd-test-{os.getpid()}"
    inner = outer / "inner"
    file = outer / ("memory.limit_in_bytes" if version1.is_dir() else "memory.max")
    try:
        inner.mkdir(parents=True)
        if not version1.is_dir():
            (outer / "cgroup.subtree_control").write_text("+memory")
        file.write_text(str(limit))
    except OSError as error:
        for folder in (inner, outer):
            if folder.is_dir():
                folder.rmdir()
        pytest.skip(f"this machine permits no control groups: {error}")
    try:
        yield inner
    finally:
        until(lambda: not (inner / "cgroup.procs").read_text(), "nobody is in the group")
        inner.rmdir()
        outer.rmdir()


class TestMemory:
    LIMIT = 512 << 20

    @pytest.mark.extended
    def test_the_limit_of_a_group_above_its_own_counts(self, io):
        with control_group(self.LIMIT) as group:
            node = Node(io=io, memory=None, confine=lambda: (group / "cgroup.procs").write_text(str(os.getpid())))
            try:
                memory = int(node.events_named("starting")[0]["memory"])
                assert self.LIMIT // 4 <= memory <= self.LIMIT // 4 * 3
                assert not [event for event in node.events if event.get("type") == "MEMORY"]
                answers = [node.call("PUT", f"/{number}", bytes(1 << 20)).status for number in range(600)]
                assert answers[0] == 201 and answers[-1] == 507, "it is full before the kernel ends it"
            finally:
                node.stop()

    def test_more_memory_than_there_is_gets_a_warning(self, io):
        with control_group(self.LIMIT) as group:
            node = Node(io=io, memory="1GiB", confine=lambda: (group / "cgroup.procs").write_text(str(os.getpid())))
            node.stop()
            warning = [event for event in node.events if event.get("type") == "MEMORY"][0]
            assert warning["level"] == "warning" and int(warning["limit"]) == self.LIMIT, warning
            assert int(warning["fits"]) < self.LIMIT

    def test_too_little_memory_for_the_cores_that_were_asked_for_is_refused(self):
        result = run_kvd("--cores", "64", "--memory", "256MiB", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0")
        assert result.returncode > 0 and "too little for 64 cores" in result.stderr
