"""A blocking gRPC client for etcd: unary calls with small messages, one at a time, over HTTP/2 (RFC 9113)."""

import socket
import struct

from .pipelines import Client

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
ACK, END_STREAM, END_HEADERS = 1, 1, 4
STATIC_TABLE_SIZE = 61


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


def _string(text: bytes) -> bytes:
    assert len(text) < 127
    return bytes([len(text)]) + text


def message(*fields: bytes | int) -> bytes:
    """Encodes fields 1, 2 and so on as protobuf. Numbers and lengths must be below 127."""
    return b"".join(bytes([number << 3, field]) if isinstance(field, int) else bytes([number << 3 | 2]) + _string(field)
                    for number, field in enumerate(fields, 1))


def strings(encoded: bytes) -> list[bytes]:
    """Decodes a protobuf message whose fields are all short strings or messages."""
    return [encoded[2:2 + encoded[1]], *strings(encoded[2 + encoded[1]:])] if encoded else []


class GRPCClient(Client):
    def __init__(self, port: int) -> None:
        super().__init__(port)
        self._stream = -1
        self._table: list[tuple[bytes, bytes]] = []
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(SETTINGS, 0, 0)
                            + _frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30)))

    def invoke(self, method: bytes, request: bytes) -> bytes:
        self._stream += 2
        headers = b"".join(map(self._header, [
            (b":method", b"POST"), (b":scheme", b"http"), (b":path", method), (b":authority", b"localhost"),
            (b"content-type", b"application/grpc"), (b"te", b"trailers")]))
        self.socket.sendall(_frame(HEADERS, END_HEADERS, self._stream, headers)
                            + _frame(DATA, END_STREAM, self._stream, struct.pack(">BI", 0, len(request)) + request))
        return self.receive()

    def receive(self) -> bytes:
        """The response message. A failed call has none, so the trailers need no decoding."""
        data = b""
        while True:
            first, flags, _ = struct.unpack(">IBI", self._read(9))
            kind, payload = first & 0xFF, self._read(first >> 8)
            is_last = kind == HEADERS and flags & END_STREAM
            if kind in (RST_STREAM, GOAWAY) or (is_last and not data):
                raise RuntimeError(f"a gRPC call failed with frame type {kind}: {payload!r}")
            if is_last:
                return data[5:]
            if kind == DATA:
                data += payload
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self.socket.sendall(_frame(kind, ACK, 0, payload if kind == PING else b""))

    def _header(self, field: tuple[bytes, bytes]) -> bytes:
        """Repeated fields are indexed as real clients do, which is cheaper for the server (RFC 7541, section 6)."""
        if field in self._table:
            return bytes([0x80 | STATIC_TABLE_SIZE + 1 + self._table.index(field)])
        self._table.insert(0, field)
        return b"\x40" + b"".join(map(_string, field))
