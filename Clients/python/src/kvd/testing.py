"""Starts a real, private kvd for tests."""

import http.client
import json
import os
import shutil
import subprocess
import threading
import time
import weakref
from collections import deque
from collections.abc import Sequence
from typing import IO, Any

from . import AsyncClient, Client

START_TIME = 30.0
# Kills the node at the end of its input. A program that a signal ends runs no finalizers, but its pipes are closed.
_WATCHDOG = 'read -r line; kill -KILL "$0"'


def _kill(processes: "list[subprocess.Popen[bytes]]", parent: int) -> None:
    # The child of a fork must not stop its parent's server.
    if os.getpid() == parent:
        for process in processes:
            process.kill()
            process.wait()
            if process.stdin:
                process.stdin.close()


class _Log:
    """Reads a node's log, and finds its address there."""

    def __init__(self, stream: IO[bytes]) -> None:
        self.lines: deque[str] = deque(maxlen=200)
        self.address = ""
        self.has_address_or_ended = threading.Event()
        threading.Thread(target=self._read, args=(stream,), name="kvd log", daemon=True).start()

    def _read(self, stream: IO[bytes]) -> None:
        with stream:
            for line in stream:
                self.lines.append(line.decode(errors="replace").rstrip())
                if not self.address and b'"message":"listening"' in line:
                    self.address = json.loads(line)["http"]
                    self.has_address_or_ended.set()
        self.has_address_or_ended.set()


class Server:
    """A node that listens on free loopback ports, joins no other node, and keeps its data in memory.

    It is ready when the constructor returns, and stops at the end of a `with` block or of the program.
    """

    def __init__(self, binary: str | os.PathLike[str] | None = None, *, memory: str = "128MiB",
                 options: Sequence[str] = ()) -> None:
        """`binary` defaults to $KVD_BINARY, and then to `kvd` on the PATH. `options` are passed to `kvd serve`."""
        name = os.fspath(binary or os.environ.get("KVD_BINARY") or "kvd")
        if not (path := shutil.which(name)):
            raise FileNotFoundError(f"Cannot find the program {name!r}. Install kvd, or set KVD_BINARY to its path.")
        command = [path, "serve", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--discovery", "off", "--cluster",
                   f"test-{os.urandom(8).hex()}", "--cores", "1", "--memory", memory, *options, "--log", "json",
                   "--log-level", "info"]
        # Variables such as KVD_JOIN or KVD_DATA_DIR would connect it to a real cluster.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("KVD_")}
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                   stderr=subprocess.PIPE, env=environment)
        processes = [process]
        self._stop = weakref.finalize(self, _kill, processes, os.getpid())
        try:
            # The watchdog is stopped first, since the node's process id may be reused.
            processes.insert(0, subprocess.Popen(["/bin/sh", "-c", _WATCHDOG, str(process.pid)], stdin=subprocess.PIPE,
                                                 stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            assert process.stderr
            self._log = _Log(process.stderr)
            self._log.has_address_or_ended.wait(START_TIME)
            # As HOST:PORT.
            self.address = self._log.address
            deadline = time.monotonic() + START_TIME
            while not self.address or not self._is_ready():
                if not self.address or process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"kvd did not start:\n{self.log}")
                time.sleep(0.005)
        except BaseException:
            self.stop()
            raise

    def _is_ready(self) -> bool:
        connection = http.client.HTTPConnection(self.address, timeout=5)
        try:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    @property
    def log(self) -> str:
        """The last lines of the node's log."""
        return "\n".join(self._log.lines.copy())

    def client(self, **options: Any) -> Client:
        """Returns a new client of this node."""
        return Client(self.address, **options)

    def async_client(self, **options: Any) -> AsyncClient:
        """Returns a new asyncio client of this node."""
        return AsyncClient(self.address, **options)

    def stop(self) -> None:
        """Stops the node, and discards its data."""
        self._stop()

    def __enter__(self) -> "Server":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
