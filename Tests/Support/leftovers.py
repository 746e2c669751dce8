"""A pytest plugin that fails a test if a process that it started is still running after its teardown.

The process that runs the tests is a subreaper (prctl(2)), so orphans remain its descendants, and the processes of other
xdist workers never are. What a module or session fixture starts may run until that fixture is torn down.
"""

import ctypes
import os
import signal
import time
from collections import defaultdict, namedtuple
from contextlib import suppress
from pathlib import Path

import pytest

from node import lasts

PR_SET_CHILD_SUBREAPER = 36
# For processes that were signalled but not waited for.
EXIT_SECONDS = 5

Process = namedtuple("Process", "pid parent session is_running")

# The process ids that may outlive a test, by owner: a fixture, MODULE or RUNNER.
_owned = defaultdict(set)
MODULE, RUNNER = "module", "runner"


def _read(pid):
    state, parent, _, session, *rest = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    # A process whose main thread has exited is shown as a zombie while its other threads run.
    return Process(pid, int(parent), int(session), state not in b"ZX" or int(rest[13]) > 1)


def descendants(excluded=()):
    """The processes below this one, zombies too. Those in `excluded` are left out with their own descendants and the
    members of their sessions, which is what remains of a daemon's relation to the orphans that it creates."""
    children = defaultdict(list)
    for name in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, ValueError):
            process = _read(int(name))
            if process.pid not in excluded and process.session not in excluded:
                children[process.parent].append(process)
    found = children.pop(os.getpid(), [])
    for process in found:
        found += children.pop(process.pid, [])
    return found


def share(process):
    """Lets a process run until the end of the module: for one that a test adds to a fixture of the module."""
    _owned[MODULE].add(process.pid)


def _unowned():
    return descendants(set().union(*_owned.values()))


def running_after(seconds):
    """Waits for the processes that no fixture owns to exit. Returns the command lines of the others, by process id."""
    deadline = time.monotonic() + seconds
    while (running := [process for process in _unowned() if process.is_running]) and time.monotonic() < deadline:
        lasts(0.05)
    commands = {}
    for process in running:
        with suppress(OSError):
            words = Path(f"/proc/{process.pid}/cmdline").read_bytes().replace(b"\0", b" ")
            commands[process.pid] = words.decode(errors="replace").strip()
    return commands


def _end_leftovers():
    """Kills what is left, so that it can't disturb later tests, and returns it."""
    leftovers = running = running_after(EXIT_SECONDS)
    # A process may start another one before it is killed.
    for _ in range(5):
        for pid in running:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        running = running and running_after(1)
    for process in _unowned():
        with suppress(ChildProcessError):
            os.waitpid(process.pid, os.WNOHANG)
    return leftovers


def pytest_sessionstart():
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot become a subreaper")
    # A shell that executes pytest passes its children on.
    _owned[RUNNER] = {process.pid for process in descendants()}


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef):
    if fixturedef.scope == "function":
        return (yield)
    before = _unowned()
    result = yield
    _owned[fixturedef] = {process.pid for process in _unowned()} - {process.pid for process in before}
    return result


def pytest_fixture_post_finalizer(fixturedef):
    _owned.pop(fixturedef, None)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item, nextitem):
    try:
        return (yield)
    finally:
        if nextitem is None or nextitem.path != item.path:
            _owned.pop(MODULE, None)
        if leftovers := _end_leftovers():
            lines = [f"{pid}: {command}" for pid, command in leftovers.items()]
            pytest.fail("\n".join(["processes were left running, and have been killed:", *lines]), pytrace=False)
