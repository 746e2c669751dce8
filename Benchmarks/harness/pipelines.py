"""Blocking HTTP and RESP clients that pipeline requests, and raise RuntimeError unless each succeeds."""

import socket
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Any


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), 60)
        self.input = self.socket.makefile("rb")

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def receive(self) -> Any:
        raise NotImplementedError

    def call(self, request: bytes) -> Any:
        self.socket.sendall(request)
        return self.receive()

    def pipeline(self, requests: Sequence[bytes]) -> list[Any]:
        """Sends from another thread, because a server stops reading while its responses are unread."""
        if len(requests) == 1:
            return [self.call(requests[0])]

        def send() -> None:
            # The receiver reports a broken connection.
            with suppress(OSError):
                self.socket.sendall(b"".join(requests))

        sender = threading.Thread(target=send, daemon=True)
        sender.start()
        responses = [self.receive() for _ in requests]
        sender.join()
        return responses

    def _line(self) -> bytes:
        if not (line := self.input.readline()):
            raise RuntimeError("the server closed the connection")
        return line.rstrip()

    def _read(self, count: int) -> bytes:
        if len(data := self.input.read(count)) < count:
            raise RuntimeError("the server closed the connection")
        return data


class HTTPClient(Client):
    etag = b""  # of the last response that had one

    def receive(self) -> bytes:
        """The body of the next response. A failed operation of a batch is an error too."""
        length = self.head()
        body = b"".join(iter(self._chunk, b"")) if length is None else self._read(length)
        if body.startswith(b"[") and (index := body.find(b'"detail"')) >= 0:
            raise RuntimeError(f"an operation failed: {body[index:index + 200]!r}")
        return body

    def head(self) -> int | None:
        """Reads a response's head, and returns the length of its body unless that is chunked."""
        status = self._line()
        length: int | None = 0
        while line := self._line():
            if line.startswith(b"Content-Length:"):
                length = int(line[15:])
            elif line.startswith(b"Transfer-Encoding:"):
                length = None
            elif line.startswith(b"ETag:"):
                self.etag = line[5:].strip()
        if not status.startswith(b"HTTP/1.1 2"):
            raise RuntimeError(f"a request failed: {status!r} {self._read(length or 0)[:300]!r}")
        return length

    def events_until(self, name: bytes) -> bytes:
        """Reads an event stream up to the chunk that has an event of this name."""
        text = bytearray()
        while chunk := self._chunk():
            text += chunk
            if b"event: " + name in text[-len(chunk) - 32:]:
                return bytes(text)
        raise RuntimeError(f"a stream ended early: {bytes(text[-200:])!r}")

    def _chunk(self) -> bytes:
        return self._read(int(self._line(), 16) + 2)[:-2]


class RESPClient(Client):
    def receive(self) -> Any:
        """The next reply. A null reply is an error too."""
        line = self._line()
        kind, rest = line[:1], line[1:]
        if kind == b"-" or rest == b"-1":
            raise RuntimeError(f"a command failed: {line!r}")
        if kind == b"$":
            return self._read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.receive() for _ in range(int(rest))]
        return int(rest) if kind == b":" else rest


def command(*words: str | bytes | int) -> bytes:
    encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded)
