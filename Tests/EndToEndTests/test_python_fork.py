"""The Python library in the children of a fork."""

import asyncio
import multiprocessing
import os
import subprocess
import sys

import pytest

import kvd
from node import ROOT, until
from python_client import address


def test_forked_children_have_their_own_connections_and_idempotency_keys(node, space):
    def child():
        for _ in range(25):
            values.increment("n")
            asyncio.run(asynchronous.increment("n"))
        values.set(str(os.getpid()), 1)
        until(lambda: str(os.getpid()) in replica, "the replica is updated in the child")
        assert not lock.is_held
        kv.close()

    asynchronous, loop = kvd.AsyncClient(address(node)).map(space), asyncio.new_event_loop()
    loop.run_until_complete(asynchronous.get("n"))
    with kvd.Client(address(node)) as kv:
        values = kv.map(space)
        with values.replica() as replica, values.lock("door") as lock:
            children = [multiprocessing.get_context("fork").Process(target=child) for _ in range(3)]
            for process in children:
                process.start()
            for _ in range(50):
                values.increment("n")
            for process in children:
                process.join(30)
            assert [process.exitcode for process in children] == [0, 0, 0]
            until(lambda: replica.get("n") == 200, "the parent's replica has all increments")
    assert loop.run_until_complete(asynchronous.get("n", timeout=1)) == 200
    loop.close()


@pytest.mark.parametrize("increment", ["values.increment('n')", "loop.run_until_complete(asynchronous.increment('n'))"],
                         ids=["blocking", "asyncio"])
def test_a_fork_that_bypasses_the_hooks_of_python_is_noticed(node, space, increment):
    """Application servers that are written in C, such as uWSGI, fork that way."""
    program = f"""if True:
        import asyncio, ctypes, os, kvd
        values, asynchronous = (client("{address(node)}").map("{space}") for client in (kvd.Client, kvd.AsyncClient))
        loop = asyncio.new_event_loop()
        print({increment}, flush=True)
        if child := ctypes.PyDLL(None).fork():
            os.waitpid(child, 0)
        else:
            inherited, loop = loop, asyncio.new_event_loop()
        print({increment}, flush=True)
        os._exit(0)
    """
    result = subprocess.run([sys.executable, "-c", program], cwd=ROOT / "Clients/python/src", capture_output=True,
                            text=True, timeout=50)
    assert result.stdout.split() == ["1", "2", "3"], result.stderr


def test_a_child_does_not_withdraw_an_attempt_of_its_parent_to_get_a_lock(node, space):
    """The child finalizes the calls of threads that it does not inherit."""
    with kvd.Client(address(node)) as kv:
        assert not kv.map(space).contains("door")
        attempt = kv.map(space).lock("door")._attempt(0, False)
        next(attempt)
        if not (pid := os.fork()):
            started = []
            kv._runtime.spawn = started.append
            attempt.close()
            os._exit(len(started))
        assert os.waitpid(pid, 0)[1] == 0
