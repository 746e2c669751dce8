"""A test that leaves a process running fails, and no other test does."""

import os
import re
import subprocess
import sys

import pytest

from node import ROOT

PLANTED = '''
import subprocess
import pytest
import leftovers

leftovers.EXIT_SECONDS = 2
WAIT = ["tail", "-f", "/dev/null"]

@pytest.fixture(scope="module", params=[1, 2])
def daemon():
    """Runs commands, and ends its whole process group."""
    with subprocess.Popen(["sh"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as process:
        yield process
        process.stdin.write(b"kill 0\\n")

@pytest.fixture(scope="module")
def pool():
    processes = []
    yield processes
    for process in processes:
        process.kill()

@pytest.fixture(scope="module")
def careless():
    subprocess.Popen(WAIT)

def test_child():
    subprocess.Popen(WAIT)

def test_orphan():
    subprocess.run(["setsid", "--fork", "env", "-i", *WAIT])

def test_killed():
    subprocess.Popen(WAIT).kill()

def test_orphan_of_a_fixture(daemon):
    daemon.stdin.write(b"(tail -f /dev/null &); echo\\n")
    daemon.stdin.flush()
    daemon.stdout.readline()

def test_shared(pool):
    pool.append(subprocess.Popen(WAIT))
    leftovers.share(pool[0])

def test_fixture_is_in_use(careless, pool):
    assert all(process.poll() is None for process in pool)

def test_last():
    pass
'''


@pytest.mark.extended
@pytest.mark.parametrize("workers, modules", [(0, "a"), pytest.param(2, "ab", marks=pytest.mark.extended)])
def test_exactly_the_tests_that_leave_processes_fail(tmp_path, workers, modules):
    for module in modules:
        (tmp_path / f"test_{module}.py").write_text(PLANTED)
    run = subprocess.run([sys.executable, "-m", "pytest", "-p", "leftovers", "-n", str(workers), "--dist", "loadfile"],
                         cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(ROOT / "Tests/Support")},
                         capture_output=True, text=True, timeout=100)
    failed = re.findall(r"^(?:ERROR|FAILED) test_(\w)\.py::test_(\S+)", run.stdout, re.MULTILINE)
    # The fixtures of a module are torn down with its last test.
    assert sorted(failed) == [(module, name) for module in modules for name in ("child", "last", "orphan")], run.stdout
    assert "tail -f /dev/null" in run.stdout and f"{8 * len(modules)} passed" in run.stdout
