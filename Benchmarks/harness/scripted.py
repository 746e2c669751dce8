"""Requests that `kvd bench` does not generate: those of ordinary applications, and batches."""

import json
import random
import socket
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from typing import BinaryIO

KEYS = 100


def request(method: str, target: str, body: str | bytes = "", fields: str = "") -> bytes:
    content = body.encode() if isinstance(body, str) else body
    length = "" if method == "GET" else f"Content-Length: {len(content)}\r\n"
    return f"{method} {target} HTTP/1.1\r\nHost: kvd\r\n{fields}{length}\r\n".encode() + content


@dataclass(frozen=True)
class Script:
    """Pipelined requests that together read or write `KEYS` keys."""

    setup: list[bytes]
    requests: list[bytes]


def response(stream: BinaryIO) -> tuple[int, bytes]:
    """The status and the body of the next response."""
    status, length = int(stream.readline().split()[1]), 0
    while line := stream.readline().strip():
        if line.startswith(b"Content-Length:"):
            length = int(line.split()[1])
    return status, stream.read(length)


def send(port: int, requests: list[bytes], rounds: int = 1) -> None:
    """Fails unless all requests, and all operations of batches, succeed."""
    with socket.create_connection(("127.0.0.1", port), 60) as connection, connection.makefile("rb") as responses:
        for _ in range(rounds):
            connection.sendall(b"".join(requests))
            for _ in requests:
                status, body = response(responses)
                if status >= 300 or b'"detail"' in body:
                    raise RuntimeError(f"a request failed: {status!r} {body[:200]!r}")


MAP_SETTINGS = request("PUT", "/v1/maps/sessions", '{"ttl":"1h"}')


def realistic_request(method: str, number: int, generator: random.Random) -> bytes:
    """A named map with settings, a time to live, a varying length, and the fields that clients and proxies add."""
    fields = ("User-Agent: python-requests/2.34.2\r\nAccept: */*\r\nAccept-Encoding: gzip, deflate\r\n"
              f"Authorization: Bearer {'t' * 32}\r\nX-Forwarded-For: 10.0.0.{number % 256}\r\n"
              f"traceparent: 00-{generator.getrandbits(128):032x}-{generator.getrandbits(64):016x}-01\r\n")
    target = f"/v1/maps/sessions/user-{number:011}"
    if method == "GET":
        return request(method, target, fields=fields)
    return request(method, f"{target}?ttl=30m", "v" * generator.randint(50, 150), fields)


def realistic(method: str) -> Script:
    generator = random.Random(1)
    setup = [MAP_SETTINGS, *(realistic_request("PUT", number, generator) for number in range(KEYS))]
    return Script(setup, [realistic_request(method, number, generator) for number in range(KEYS)])


def batch_request(operation: str, numbers: Sequence[int]) -> bytes:
    value = {"value": "v" * 100} if operation == "put" else {}
    operations = [{"op": operation, "key": f"key{number:013}", **value} for number in numbers]
    return request("POST", "/v1/batch", json.dumps(operations))


def binary_batch(keys: list[bytes], value: bytes | None, fields: str = "") -> bytes:
    """Writes the value to each key, or reads the keys if there is no value."""
    parts = keys if value is None else keys + [value] * len(keys)
    body = struct.pack(f">{1 + len(parts)}I", len(keys), *map(len, parts)) + b"".join(parts)
    target = f"/v1/batch?op={'get' if value is None else 'put'}&map=default"
    return request("POST", target, body, f"Content-Type: application/vnd.kvd.batch\r\n{fields}")


def batch(operation: str) -> Script:
    return Script([batch_request("put", range(KEYS))], [batch_request(operation, range(KEYS))])
