"""Requests that `kvd bench` does not generate: those of ordinary applications, and batches."""

import json
import random
import socket
from dataclasses import dataclass

KEYS = 100


def request(method: str, target: str, body: str = "", fields: str = "") -> bytes:
    length = "" if method == "GET" else f"Content-Length: {len(body)}\r\n"
    return f"{method} {target} HTTP/1.1\r\nHost: kvd\r\n{fields}{length}\r\n{body}".encode()


@dataclass(frozen=True)
class Script:
    """Pipelined requests that together read or write `KEYS` keys."""

    setup: list[bytes]
    requests: list[bytes]


def send(port: int, requests: list[bytes], rounds: int = 1) -> None:
    """Fails unless all requests, and all operations of batches, succeed."""
    with socket.create_connection(("127.0.0.1", port), 60) as connection, connection.makefile("rb") as responses:
        for _ in range(rounds):
            connection.sendall(b"".join(requests))
            for _ in requests:
                status, length = responses.readline(), 0
                while line := responses.readline().strip():
                    if line.startswith(b"Content-Length:"):
                        length = int(line.split()[1])
                body = responses.read(length)
                if not status.startswith(b"HTTP/1.1 2") or b'"detail"' in body:
                    raise RuntimeError(f"a request failed: {status!r} {body[:200]!r}")


def realistic(method: str) -> Script:
    """A named map with settings, a time to live, varying lengths, and the fields that clients and proxies add."""
    generator = random.Random(1)

    def one(method: str, number: int) -> bytes:
        fields = ("User-Agent: python-requests/2.34.2\r\nAccept: */*\r\nAccept-Encoding: gzip, deflate\r\n"
                  f"Authorization: Bearer {'t' * 32}\r\nX-Forwarded-For: 10.0.0.{number}\r\n"
                  f"traceparent: 00-{generator.getrandbits(128):032x}-{generator.getrandbits(64):016x}-01\r\n")
        target = f"/v1/maps/sessions/user-{number:011}"
        if method == "GET":
            return request(method, target, fields=fields)
        return request(method, f"{target}?ttl=30m", "v" * generator.randint(50, 150), fields)

    setup = [request("PUT", "/v1/maps/sessions", '{"ttl":"1h"}'), *(one("PUT", number) for number in range(KEYS))]
    return Script(setup, [one(method, number) for number in range(KEYS)])


def batch(operation: str) -> Script:
    def one(operation: str) -> bytes:
        value = {"value": "v" * 100} if operation == "put" else {}
        operations = [{"op": operation, "key": f"key{number:013}", **value} for number in range(KEYS)]
        return request("POST", "/v1/batch", json.dumps(operations))

    return Script([one("put")], [one(operation)])
