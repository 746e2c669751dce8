"""A load of prepared requests, for those that `kvd bench` does not generate, and the same commands for Valkey."""

import os
import random
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import cycle, islice
from typing import Any

from . import machine, scripted

CONNECTIONS = 50


@dataclass(frozen=True)
class Replay:
    """Each message has `keys` operations. The response has `marker` once for each that succeeded, or once in all."""

    messages: list[bytes]
    keys: int
    marker: bytes
    is_marked_once: bool = False

    def run(self, server: Any, seconds: float | None) -> int:
        """Sends messages for so long, or else each at least once. Returns the number of operations."""
        with ExitStack() as stack:
            stack.callback(os.sched_setaffinity, 0, os.sched_getaffinity(0))
            os.sched_setaffinity(0, {int(machine.LOAD_CORE)})
            connections = [stack.enter_context(socket.create_connection(("127.0.0.1", server.port), 10))
                           for _ in range(CONNECTIONS)]
            messages = islice(cycle(self.messages), random.randrange(len(self.messages)), None)
            for connection in connections:
                connection.sendall(next(messages))
            sent, end = CONNECTIONS, time.monotonic() + (seconds or 0)
            while time.monotonic() < end if seconds else sent < len(self.messages):
                for connection in connections:
                    self._receive(connection)
                    connection.sendall(next(messages))
                sent += CONNECTIONS
            for connection in connections:
                self._receive(connection)
        return sent * self.keys

    def _receive(self, connection: socket.socket) -> None:
        """Times out if an operation has failed."""
        received = b""
        while received.count(self.marker) < (1 if self.is_marked_once else self.keys):
            if not (more := connection.recv(1 << 16)):
                raise RuntimeError(f"the server closed a connection after {received[:200]!r}")
            received += more


def _messages(keys: int, size: int, encode: Callable[[Sequence[int]], bytes]) -> list[bytes]:
    """Each key once, in an order that differs from call to call."""
    order = random.sample(range(keys), keys)
    return [encode(order[start:start + size]) for start in range(0, keys - size + 1, size)]


def _command(*words: str) -> bytes:
    return (f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode()


def realistic(is_write: bool, keys: int, is_valkey: bool) -> Replay:
    """Sixteen pipelined requests of `scripted.realistic_request`."""
    generator = random.Random(1)

    def one(number: int) -> bytes:
        if not is_valkey:
            return scripted.realistic_request("PUT" if is_write else "GET", number, generator)
        key = f"sessions:user-{number:011}"
        if is_write:
            return _command("SET", key, "v" * generator.randint(50, 150), "EX", "1800")
        return _command("GET", key)

    marker = b"HTTP/1.1 20" if not is_valkey else b"+OK" if is_write else b"\nv"
    return Replay(_messages(keys, 16, lambda numbers: b"".join(map(one, numbers))), 16, marker)


def linearizable(keys: int, count: int) -> Replay:
    """`count` GETs of the keys that `kvd bench` writes, sixteen pipelined."""
    def encode(numbers: Sequence[int]) -> bytes:
        return b"".join(scripted.request("GET", f"/key-{number % keys:012}?read=linearizable") for number in numbers)

    return Replay(_messages(count, 16, encode), 16, b"HTTP/1.1 200")


def operations(steps: Sequence[tuple[bool, int]], size: int, is_valkey: bool) -> Replay:
    """One request per step: whether it is a write, and the number of a key that `kvd bench` writes."""
    def encode(is_write: bool, number: int) -> bytes:
        key = f"key-{number:012}"
        if is_valkey:
            return _command("SET", key, "v" * size) if is_write else _command("GET", key)
        return scripted.request("PUT", f"/{key}", "v" * size) if is_write else scripted.request("GET", f"/{key}")

    # Every reply of Valkey ends with a line break, and these are short enough to arrive in one segment.
    return Replay([encode(*step) for step in steps], 1, b"\r\n" if is_valkey else b"HTTP/1.1 20")


def batch(is_write: bool, keys: int, is_valkey: bool) -> Replay:
    """`/v1/batch`, MSET or MGET."""
    def encode(numbers: Sequence[int]) -> bytes:
        if not is_valkey:
            return scripted.batch_request("put" if is_write else "get", numbers)
        value = ["v" * 100] if is_write else []
        words = (word for number in numbers for word in (f"key{number:013}", *value))
        return _command("MSET" if is_write else "MGET", *words)

    marker = b'"status":20' if not is_valkey else b"+OK" if is_write else b"\nv"
    return Replay(_messages(keys, scripted.KEYS, encode), scripted.KEYS, marker, is_valkey and is_write)
