"""Bulk writes as the libraries send them: in frames or binary batches, with session keys or without."""

import os
import random
import socket
import struct
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from . import machine, scripted
from .load import LoadFailed

VALUE = b"v" * 100


def session_key(session: bytes, sequence: int, floor: int) -> bytes:
    return b"kvd~%s%08x%08x" % (session, sequence, floor)


@dataclass(frozen=True)
class Bulk:
    """One client that writes `scripted.KEYS` keys per call, one call at a time."""

    in_frames: bool
    has_session: bool
    keys: int = 10_000

    def run(self, server: Any, calls: int) -> None:
        generator = random.Random(calls)
        batches = ([b"key-%012d" % number for number in generator.sample(range(self.keys), scripted.KEYS)]
                   for _ in range(calls))
        session = os.urandom(6).hex().encode() if self.has_session else b""
        (_send_frames if self.in_frames else _send_batches)(server, batches, session)


def _send_frames(server: Any, batches: Iterator[list[bytes]], session: bytes) -> None:
    # Only these cases need the tests' client, and its dependency xxhash.
    sys.path.append(str(machine.ROOT / "Tests/Support"))
    import frames

    with frames.FrameConnection(("127.0.0.1", server.peer_port)) as connection:
        floor = 1
        for keys in batches:
            operations = [frames.operation(frames.PUT, key, VALUE, once=session and session_key(session, number, floor))
                          for number, key in enumerate(keys, floor)]
            if failures := [result for result in connection.ask(*operations) if result.status >= 300]:
                raise LoadFailed(failures[0])
            floor += len(keys)


def _send_batches(server: Any, batches: Iterator[list[bytes]], session: bytes) -> None:
    with socket.create_connection(("127.0.0.1", server.port), 60) as connection, connection.makefile("rb") as responses:
        for number, keys in enumerate(batches, 1):
            fields = f"Idempotency-Key: {session_key(session, number, number).decode()}\r\n" if session else ""
            connection.sendall(scripted.binary_batch(keys, VALUE, fields))
            status, body = scripted.response(responses)
            if status != 200 or max(struct.unpack_from(f">{len(keys)}H", body, 4)) >= 300:
                raise LoadFailed(f"a batch failed: {status} {body[:200]!r}")
