"""A blocking NATS client for requests to JetStream."""

import json
from typing import Any

from .pipelines import Client


class NATSClient(Client):
    def __init__(self, port: int) -> None:
        super().__init__(port)
        self._inbox = b"_INBOX.%d" % self.socket.getsockname()[1]
        self.socket.sendall(b'CONNECT {"verbose":false}\r\nSUB %b 1\r\n' % self._inbox)

    def publication(self, subject: bytes, payload: bytes = b"", wants_reply: bool = True) -> bytes:
        return b"PUB %b %b %d\r\n%b\r\n" % (subject, self._inbox if wants_reply else b"", len(payload), payload)

    def receive(self) -> tuple[bytes, bytes]:
        """The reply subject and the payload of the next message."""
        while not (line := self._line()).startswith(b"MSG"):
            if line == b"PING":
                self.socket.sendall(b"PONG\r\n")
            elif not line.startswith(b"INFO"):
                raise RuntimeError(f"a request failed: {line!r}")
        _, _, _, *reply, length = line.split()
        payload = self._read(int(length) + 2)[:-2]
        if b'"error"' in payload:
            raise RuntimeError(f"a request failed: {payload!r}")
        return b"".join(reply), payload

    def api(self, name: str, /, **fields: object) -> Any:
        payload = json.dumps(fields) if fields else ""
        return json.loads(self.call(self.publication(f"$JS.API.{name}".encode(), payload.encode()))[1])
