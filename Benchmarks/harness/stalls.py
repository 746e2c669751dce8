"""A client that measures how long its GETs wait, in wall time and in the CPU time of the server's thread.

The probe runs on the server's core, because /proc reports the CPU time of a running thread only at clock ticks. It has
real-time priority where that is permitted, so that the server cannot continue between a response and the reading.
"""

import gc
import multiprocessing
import os
import select
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from pathlib import Path

from . import machine

# Seconds between GETs. A stall may be underestimated by this much.
PAUSE = 0.0003
TIMEOUT = 60


@dataclass
class Latencies:
    """Milliseconds for each GET."""

    wall: list[float] = field(default_factory=list)
    cpu: list[float] = field(default_factory=list)


class Probe:
    """A process that repeats `request`, whose response must end with `expected`.

    The process is forked, so create it before any connection that the server must see closed.
    """

    def __init__(self, pid: int, port: int, request: bytes, expected: bytes) -> None:
        self._pid, self._port, self._request, self._expected = pid, port, request, expected
        self._pipe, child = multiprocessing.Pipe()
        self._process = multiprocessing.get_context("fork").Process(target=self._serve, args=(child,), daemon=True)
        self._process.start()
        child.close()
        self.has_priority: bool = self._pipe.recv()

    def during(self, work: Callable[[], object]) -> Latencies:
        """Measures GETs while `work` runs. After an error, the probe can only be closed."""
        try:
            self._pipe.send("start")
            self._pipe.recv()
            work()
            self._pipe.send("stop")
            return self._pipe.recv()
        except EOFError:
            raise RuntimeError("a measured GET failed") from None

    def close(self) -> None:
        self._process.kill()
        self._process.join()
        self._pipe.close()

    def _serve(self, pipe: Connection) -> None:
        self._pipe.close()
        gc.disable()
        os.sched_setaffinity(0, {int(machine.SERVER_CORE)})
        machine.before_everyone()
        pipe.send(os.sched_getscheduler(0) == os.SCHED_FIFO)
        threads = [os.open(path, os.O_RDONLY) for path in Path(f"/proc/{self._pid}/task").glob("*/schedstat")]
        while pipe.recv():
            with socket.create_connection(("127.0.0.1", self._port), TIMEOUT) as connection:
                self._get(connection)
                pipe.send("started")
                latencies = self._measure(connection, threads, pipe)
            pipe.recv()
            pipe.send(latencies)

    def _measure(self, connection: socket.socket, threads: list[int], pipe: Connection) -> Latencies:
        latencies = Latencies()
        while True:
            before, began = cpu_times(threads), time.perf_counter_ns()
            self._get(connection)
            latencies.wall.append((time.perf_counter_ns() - began) / 1e6)
            latencies.cpu.append(max(end - start for start, end in zip(before, cpu_times(threads))) / 1e6)
            if select.select([pipe], [], [], PAUSE)[0]:
                return latencies

    def _get(self, connection: socket.socket) -> None:
        connection.sendall(self._request)
        response = b""
        while not response.endswith(self._expected):
            chunk = connection.recv(4096)
            response += chunk
            if not chunk or response.startswith((b"HTTP/1.1 4", b"HTTP/1.1 5", b"-", b"$-")):
                raise RuntimeError(f"a measured GET failed: {response!r}")


def cpu_times(threads: list[int]) -> list[int]:
    """Nanoseconds that each thread has run, from its open schedstat file."""
    return [int(os.pread(thread, 64, 0).split()[0]) for thread in threads]
