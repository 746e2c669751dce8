"""Commands end, with a true exit code, whatever happens to their standard streams."""

import os
import subprocess

import pytest

from commands import Commands
from node import BINARY


@pytest.mark.parametrize("command", [["snapshot", "-"], ["watch"]])
def test_a_closed_standard_output_is_a_failure(node, space, command):
    kvd = Commands(node)
    kvd("set", space, "v")
    assert kvd.run(*command, preexec_fn=lambda: os.close(1)).returncode == 1


@pytest.mark.parametrize("command", ["log tail full", "watch", "ls", "--version", "help get",
                                     "--generate-completion-script bash"])
def test_a_full_disk_is_explained(node, command):
    kvd = Commands(node)
    kvd("log", "append", "full", "m")
    with open("/dev/full", "wb") as full:
        done = subprocess.run([BINARY, *command.split()], stdout=full, stderr=subprocess.PIPE, env=kvd.environment,
                              timeout=30)
    assert done.returncode == 1 and b"No space left" in done.stderr


@pytest.mark.parametrize("command", [["log", "tail"], ["watch", "--map"]])
def test_a_follower_ends_with_its_reader_although_nothing_changes(node, space, command):
    kvd = Commands(node)
    kvd("log", "append", space, "m")
    with subprocess.Popen([BINARY, *command, space], stdout=subprocess.PIPE, env=kvd.environment) as follower:
        try:
            assert follower.stdout.readline()
            follower.stdout.close()
            assert follower.wait(10) != 0
        finally:
            follower.kill()


@pytest.mark.extended
def test_an_endless_line_is_refused(node, space):
    with open("/dev/zero", "rb") as zeros:
        assert "longer than" in Commands(node).error("log", "append", space, input=None, stdin=zeros)
