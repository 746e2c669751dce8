"""Blocking connections that have deadlines, and that another thread can interrupt."""

import contextlib
import math
import os
import socket
import ssl
import threading
import weakref
from collections.abc import Callable
from concurrent import futures
from time import monotonic
from typing import Any, TypeVar

from ._cluster import TIMED_OUT, Address, is_ip_address
from ._effects import MAX_IDLE
from ._flag import Flag
from ._http import Parser, ProtocolError, Response

T = TypeVar("T")

# A connection that was idle for longer (seconds) is checked before it is used.
TRUSTED_IDLE = 0.1
SEND_BYTES = 256 << 10
_IS_POSIX = os.name == "posix"


class SilenceError(ProtocolError):
    """Nothing was sent or received in time."""


class Scope:
    """Lets another thread interrupt an operation."""

    def __init__(self) -> None:
        self.cancelled = Flag()
        # Those that only this operation uses.
        self.connections: weakref.WeakSet[Connection] = weakref.WeakSet()
        self.lock = threading.RLock()

    def add(self, connection: "Connection") -> None:
        with self.lock:
            self.connections.add(connection)
            if self.cancelled.is_set():
                connection.interrupt()

    def discard(self, connection: "Connection") -> None:
        with self.lock:
            self.connections.discard(connection)

    def cancel(self) -> None:
        with self.lock:
            self.cancelled.set()
            for connection in self.connections:
                connection.interrupt()


class Connection:
    def __init__(self, sock: socket.socket, address: Address, process: object) -> None:
        self.socket = sock
        self.address = address
        self.process = process
        self.generation = address.generation
        self.parser = Parser()
        self.idle_since = 0.0
        # The socket rounds its own copy, and setting that is a system call.
        self._timeout = 0.0
        self._tls: ssl.SSLObject | None = None

    def start_tls(self, context: ssl.SSLContext, server_name: str, deadline: float) -> None:
        """Uses memory buffers, since a context cannot wrap the sockets of gevent if it is older than the patch."""
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=server_name)
        silence = self.address.connect_timeout
        while True:
            try:
                self._tls.do_handshake()
                return
            except ssl.SSLWantReadError:
                self._send(self._outgoing.read(), silence, deadline)
                self._incoming.write(self._receive(silence, deadline))

    def close(self) -> None:
        # Sends nothing if another process has the socket too.
        self.socket.close()

    def interrupt(self) -> None:
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)

    def send(self, data: bytes, silence: float, deadline: float) -> None:
        if not self._tls:
            return self._send(data, silence, deadline)
        for start in range(0, len(data), SEND_BYTES):
            self._tls.write(data[start:start + SEND_BYTES])
            self._send(self._outgoing.read(), silence, deadline)

    def _send(self, data: bytes, silence: float, deadline: float) -> None:
        try:
            try:
                # A socket with a timeout is non-blocking, and its `send` would call poll first.
                sent = os.write(self.socket.fileno(), data) if _IS_POSIX else 0
            except BlockingIOError:
                sent = 0
            while sent < len(data):
                sent += self._wait(self.socket.send, data[sent:sent + SEND_BYTES], silence, deadline)
        except (BrokenPipeError, ConnectionResetError):
            # A node that rejects a large body closes the connection, but its response can still be read.
            self.generation = -1

    def receive(self, silence: float, deadline: float) -> list[Response]:
        data = self._receive(silence, deadline)
        if self._tls:
            self._incoming.write(data)
            records = []
            with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
                while record := self._tls.read(1 << 14):
                    records.append(record)
                    if not self._incoming.pending:
                        break
            data = b"".join(records)
        return self.parser.feed(data)

    def _receive(self, silence: float, deadline: float) -> bytes:
        if data := self._wait(self.socket.recv, 1 << 17, silence, deadline):
            return data
        raise ProtocolError("The connection was closed.")

    def _wait(self, function: Callable[[Any], T], argument: Any, silence: float, deadline: float) -> T:
        now = monotonic()
        timeout = silence if now + silence < deadline else deadline - now
        if timeout > 0:
            if timeout != self._timeout:
                self.socket.settimeout(timeout)
                self._timeout = timeout
            try:
                return function(argument)
            except TimeoutError as error:
                Interruption.check(error, now + timeout)
        raise SilenceError(TIMED_OUT)

    def is_usable(self, now: float) -> bool:
        if self.generation != self.address.generation or now > self.idle_since + MAX_IDLE:
            return False
        if now < self.idle_since + TRUSTED_IDLE:
            return True
        self._timeout = 0
        self.socket.settimeout(0)
        try:
            self.socket.recv(1, socket.MSG_PEEK)
        except OSError as error:
            Interruption.check(error)
            return isinstance(error, BlockingIOError)
        return False


class Interruption(BaseException):
    """Carries a TimeoutError of a signal handler past the code that handles errors of sockets."""

    @classmethod
    def check(cls, error: BaseException, expiry: float = math.inf) -> None:
        """Raises for a TimeoutError that is neither the kernel's nor that of a timeout which ends at `expiry`."""
        if isinstance(error, TimeoutError) and error.errno is None and monotonic() < expiry - 0.002:
            raise cls(error) from None


def open_socket(address: Address, deadline: float) -> tuple[socket.socket, str]:
    """Returns a socket and the IP address of its peer."""
    try:
        hosts = resolve(address).result(max(0, deadline - monotonic()))
    except futures.TimeoutError as expired:
        Interruption.check(expired, deadline)
        raise ProtocolError("The name lookup timed out.") from None
    error = OSError("No address was found.")
    for host in address.order(hosts):
        now = monotonic()
        timeout = max(0.001, min(address.connect_timeout, deadline - now))
        try:
            sock = socket.create_connection((host, address.port), timeout)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return sock, host
        except OSError as caught:
            Interruption.check(caught, now + timeout)
            error = SilenceError(TIMED_OUT) if isinstance(caught, TimeoutError) else caught
    raise error


def resolve(address: Address) -> futures.Future[list[str]]:
    """Looks up the host on another thread, because getaddrinfo has no timeout. Concurrent callers share the lookup."""
    pending = address.lookup
    if pending and pending[0] == os.getpid() and not pending[1].done():
        return pending[1]
    future: futures.Future[list[str]] = futures.Future()
    # One caller must not cancel it for the others.
    future.set_running_or_notify_cancel()
    if is_ip_address(host := address.host):
        future.set_result([host])
        return future

    def look_up() -> None:
        try:
            future.set_result([str(info[4][0]) for info in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)])
        except Exception as error:
            future.set_exception(error)

    try:
        threading.Thread(target=look_up, name="kvd resolver", daemon=True).start()
    except RuntimeError:
        # Python 3.12 starts no threads in atexit functions.
        look_up()
    address.lookup = os.getpid(), future
    return future
