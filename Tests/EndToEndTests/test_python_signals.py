"""Signal handlers that interrupt calls of the Python library."""

import itertools
import signal
import socket
import subprocess
import sys
import threading

import pytest

import kvd
from kvd._blocking import Lane
from kvd._effects import Sleep
from kvd._http import Parser
from node import ROOT
from python_client import Proxy, address


@pytest.fixture
def proxy(node):
    with Proxy(node) as proxy:
        yield proxy


@pytest.mark.parametrize("error", [KeyboardInterrupt, TimeoutError])
def test_an_interrupted_call_leaves_no_response_behind(proxy, space, error):
    interrupted = threading.Event()

    def interrupt(*_):
        raise error

    def delay(data):
        if data.endswith(b'"first"'):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            interrupted.wait(10)
        return data

    previous = signal.signal(signal.SIGUSR1, interrupt)
    with kvd.Client(proxy.address) as kv:
        values = kv.map(space)
        values.set_many({"a": "first", "b": "second"})
        proxy.on_response = delay
        with pytest.raises(error):
            values.get("a")
        interrupted.set()
        assert values.get("b") == "second"
    signal.signal(signal.SIGUSR1, previous)


@pytest.mark.parametrize("place", [(socket, "create_connection"), (Parser, "feed")], ids=["connecting", "parsing"])
def test_the_timeout_of_a_signal_handler_is_not_taken_for_a_failed_node(node, space, monkeypatch, place):
    def interrupt(*_):
        monkeypatch.undo()
        raise TimeoutError("of the application")

    with kvd.Client(address(node)) as kv:
        monkeypatch.setattr(*place, interrupt)
        with pytest.raises(TimeoutError, match="of the application"):
            kv.map(space).get("k")
        assert kv.map(space).get("k") is None


def test_a_call_that_is_interrupted_as_it_ends_does_not_keep_its_lane_busy(node, space, monkeypatch):
    lanes = []

    def interrupt(lane, *_):
        monkeypatch.undo()
        lanes.append(lane)
        raise KeyboardInterrupt

    with kvd.Client(address(node)) as kv:
        values = kv.map(space)
        values.set("k", 1)
        monkeypatch.setattr(Lane, "leave", interrupt)
        with pytest.raises(KeyboardInterrupt):
            values.get("k")
        assert [lane.leaders for lane in lanes] == [set()]


@pytest.mark.parametrize("subscribe", [None, lambda wake: None], ids=["sleep", "wait"])
def test_a_sleeping_call_can_be_interrupted_at_any_line(node, subscribe):
    def sleep():
        yield Sleep(0.001, subscribe)

    def interrupt(frame, event, _):
        if event == "line" and next(lines) == target:
            raise KeyboardInterrupt
        return interrupt

    with kvd.Client(address(node)) as kv:
        for target in itertools.count():
            lines = itertools.count()
            sys.settrace(interrupt)
            try:
                kv._runtime.run(sleep())
                break
            except KeyboardInterrupt:
                pass
            finally:
                sys.settrace(None)
        assert next(lines) == target > 10


def test_a_signal_handler_can_use_a_client_that_is_connecting(proxy, space):
    signals = [signal.SIGUSR1]

    def interrupt(data):
        if signals:
            signal.pthread_kill(threading.main_thread().ident, signals.pop())
            is_handling.wait(10)
        return data

    def handle(*_):
        is_handling.set()
        values.set("k", "from the handler")

    is_handling, proxy.on_response = threading.Event(), interrupt
    previous = signal.signal(signal.SIGUSR1, handle)
    try:
        with kvd.Client(proxy.address) as kv:
            values = kv.map(space)
            assert values.get("k") == "from the handler"
    finally:
        signal.signal(signal.SIGUSR1, previous)


@pytest.mark.extended
def test_interruptions_at_random_moments_do_not_disturb_other_threads(node, space):
    program = f"""if True:
        import random, signal, threading, traceback, kvd
        values, is_over = kvd.Client("{address(node)}", timeout=60).map("{space}"), threading.Event()

        def count(key):
            total = 0
            while not is_over.is_set():
                total += 1
                assert values.increment(key) == values.get(key) == total

        def call_until_alarm():
            signal.setitimer(signal.ITIMER_REAL, random.uniform(0.0001, 0.003))
            while signal.getitimer(signal.ITIMER_REAL)[0]:
                values.set("k", 1)
                assert values.get("k") == 1

        def interrupt(_, frame):
            # The signal may arrive after the timer was seen to have expired, when nothing would catch the exception.
            if any(caller.f_code is call_until_alarm.__code__ for caller, _ in traceback.walk_stack(frame)):
                raise KeyboardInterrupt

        threads = [threading.Thread(target=count, args=(str(number),), daemon=True) for number in range(6)]
        for thread in threads:
            thread.start()
        signal.signal(signal.SIGALRM, interrupt)
        interruptions = 0
        while interruptions < 2000:
            try:
                call_until_alarm()
            except KeyboardInterrupt:
                interruptions += 1
        is_over.set()
        for thread in threads:
            thread.join()
    """
    result = subprocess.run([sys.executable, "-c", program], cwd=ROOT / "Clients/python/src", capture_output=True,
                            text=True, timeout=50)
    assert result.returncode == 0 and "Exception in thread" not in result.stderr, result.stderr
