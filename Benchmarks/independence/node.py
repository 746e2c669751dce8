"""A node that runs under callgrind, and its clients."""

import json
import os
import select
import socket
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import islice
from pathlib import Path

from harness import callgrind, machine, scripted, servers

TIMEOUT = 120
TOKEN = "token-of-the-measured-client"


class Connection:
    """An HTTP connection that raises an error for any failed request or batch operation."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = self.socket.makefile("rb")
        self.etag = ""

    def close(self) -> None:
        self._input.close()
        self.socket.close()

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def receive(self) -> bytes:
        """Returns the next response's body, which is empty for a stream, and stores its ETag."""
        status, length = self._input.readline(), 0
        while line := self._input.readline().strip():
            if line.startswith(b"Content-Length:"):
                length = int(line.split()[1])
            elif line.startswith(b"ETag:"):
                self.etag = line.split()[1].decode()
        body = self._input.read(length)
        if not status.startswith(b"HTTP/1.1 2") or b'"detail"' in body:
            raise RuntimeError(f"a request failed: {status!r} {body[:300]!r}")
        return body

    def receive_event(self, name: str) -> None:
        if f"event: {name}\n".encode() not in self._input:
            raise RuntimeError(f"a stream ended before the event {name}")


class Node:
    """A running node. `resources` closes the connections that stay open for its lifetime."""

    def __init__(self, server: servers.Server, folder: Path, resources: ExitStack) -> None:
        self.server, self.token_file = server, folder / "tokens"
        self.token = TOKEN if self.token_file.exists() else ""
        self._folder, self._resources = folder, resources
        self._dumps = 0
        self._bystanders = select.poll()
        self.client = resources.enter_context(self.connect())

    def connect(self) -> "closing[Connection]":
        return closing(Connection(self.server.port))

    def request(self, method: str, target: str, body: str = "", fields: str = "") -> bytes:
        authorization = f"Authorization: Bearer {self.token}\r\n" if self.token else ""
        return scripted.request(method, target, body, authorization + fields)

    def call(self, method: str, target: str, body: str = "", fields: str = "") -> bytes:
        self.client.send(self.request(method, target, body, fields))
        return self.client.receive()

    def pipeline(self, requests: Iterable[bytes], depth: int = 100) -> None:
        remaining = iter(requests)
        while chunk := list(islice(remaining, depth)):
            self.client.send(b"".join(chunk))
            for _ in chunk:
                self.client.receive()

    def add_bystander(self, target: str, is_stream: bool, method: str = "GET", fields: str = "") -> Connection:
        """Sends a request on a connection that must stay open, and must stay silent unless it is a stream."""
        connection = self._resources.enter_context(self.connect())
        connection.send(self.request(method, target, fields="Accept: text/event-stream\r\n" if is_stream else fields))
        self._bystanders.register(connection.socket, select.POLLRDHUP | (0 if is_stream else select.POLLIN))
        return connection

    def check_bystanders(self) -> None:
        """Without this check, a node could pass by rejecting or dropping the unrelated clients."""
        if ended := self._bystanders.poll(0):
            raise RuntimeError(f"{len(ended)} unrelated clients stopped waiting: {os.read(ended[0][0], 400)!r}")

    def control(self, *command: str) -> None:
        # callgrind_control does the same, but starts Perl and waits 100 ms for a sleeping process.
        subprocess.run(["vgdb", f"--pid={self.server.pid}", "--max-invoke-ms=1", *command], check=True,
                       capture_output=True, timeout=TIMEOUT)

    def dump(self) -> dict[str, int]:
        """Returns the node's instructions by function since the last dump or `zero` command."""
        self.control("dump")
        self._dumps += 1
        return callgrind.Counter(self._folder).functions(self._dumps)


@contextmanager
def started(binary: Path, has_tokens: bool) -> Iterator[Node]:
    """Starts a node with one core, so that all state is on the measured core. Instrumentation is initially off."""
    with tempfile.TemporaryDirectory(prefix="kvd-costs-") as name, ExitStack() as resources:
        folder, port, peer = Path(name), machine.free_port(), machine.free_port()
        config = folder / "config.json"
        # Heartbeats are a service to the streams themselves, and Valgrind would spread them over all samples.
        config.write_text(json.dumps({"limits": {"idleTimeout": 3_600_000, "streamHeartbeat": 3_600_000}}))
        command = [*callgrind.Counter(folder).command, "--instr-atstart=no", "--dump-line=no", binary, "serve",
                   "--io", "epoll", "--cores", "1", "--memory", "2GiB", "--config", config, "--discovery", "off",
                   "--cluster", f"costs-{port}", "--http", f"127.0.0.1:{port}", "--peer", f"127.0.0.1:{peer}"]
        if has_tokens:
            (folder / "tokens").write_text(f"admin {TOKEN}\n")
            (folder / "key").write_text(os.urandom(16).hex())
            command += ["--token-file", folder / "tokens", "--cluster-key-file", folder / "key"]
        cores = ",".join(map(str, os.sched_getaffinity(0)))
        with servers.Server("kvd costs", command, port, cores=cores, peer_port=peer, ready="/readyz",
                            seconds=TIMEOUT) as server:
            try:
                yield Node(server, folder, resources)
            finally:
                server.process.kill()  # A graceful shutdown with thousands of clients is slow under Valgrind.
