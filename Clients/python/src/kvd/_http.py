"""An incremental parser of pipelined HTTP/1.1 responses."""

import json
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol

from ._errors import inferred_code, status_code

if TYPE_CHECKING:
    from ._cluster import Address
    from ._types import Revision

MAX_HEAD = 65536
BINARY_BATCH = "application/vnd.kvd.batch"
_TAG = re.compile(rb'\r\netag: *(?:w/)?"(\d+-\d+-\d+)\b')
# The head of a node's usual successful response, which one match parses.
_USUAL = re.compile(rb'HTTP/1\.1 (20[01]) \w+\r\nContent-Length: (\d+)\r\n'
                    rb'(?:C(?:ontent-Type|ache-Control): [^\r]*\r\n)*'
                    rb'ETag: "(\d+-\d+-\d+)"\r\n(?:(?:Date|Kvd-\w+): [^\r]*\r\n)*\r\n')
# The head of a node's response to a greeting. HTTP proxies add or reorder headers, or change their case.
_VERBATIM = re.compile(rb"HTTP/1\.1 200 OK\r\nContent-Length: \d+\r\n"
                       rb"(?:(?:Content-Type|Cache-Control|Date|Vary|(?:Kvd|Access-Control)-[\w-]+): "
                       rb"[^\r]*\r\n)*\r\n")
_SUCCESSES = {b"200": 200, b"201": 201}
_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)")


class ProtocolError(OSError):
    """The peer does not speak HTTP/1.1."""


class Subscription(Protocol):
    @property
    def address(self) -> "Address": ...

    def close(self) -> None: ...


class Response:
    __slots__ = ("status", "head", "body", "tag", "version", "subscription", "is_repeated")

    def __init__(self, status: int, head: bytes, tag: str, body: bytes = b"") -> None:
        self.status = status
        self.head = head
        self.body = body
        # The ETag without its quotes, if it is a revision.
        self.tag = tag
        # Of a successful write to a key: the parsed tag.
        self.version: "Revision | None" = None
        # Of an event stream: where to read the body.
        self.subscription: Subscription | None = None
        # Whether an earlier attempt of the write may have been applied.
        self.is_repeated = False

    def header(self, name: bytes) -> str | None:
        """Name and value are in lower case: no header that the library reads is case-sensitive."""
        head = self.head.lower()
        start = head.find(b"\r\n" + name + b":")
        if start < 0:
            return None
        start += len(name) + 3
        return head[start:head.find(b"\r", start)].strip().decode("latin-1")

    @property
    def is_from_node(self) -> bool:
        """Whether an error comes from a node, and not from a proxy."""
        return self.header(b"content-type") == "application/problem+json"

    @property
    def is_from_handler(self) -> bool:
        """Whether a worker chose a status that would otherwise be taken for a node's."""
        return self.header(b"kvd-handler") == "true"

    @property
    def is_verbatim(self) -> bool:
        return bool(_VERBATIM.fullmatch(self.head))

    @property
    def is_cut_off(self) -> bool:
        """Whether a node that cannot reach a majority has served this read."""
        if self.tag or b"vnd.kvd.batch" not in self.head:
            return b"cut-off" in self.head or (
                not self.tag and self.body.startswith(b"[{") and self.body.find(b'"stale":"cut-off"', 0, 256) >= 0)
        count = int.from_bytes(self.body[:4], "big")
        return self.body.find(2, 4 + 2 * count, 4 + 3 * count) >= 0

    @property
    def _problem(self) -> dict[str, Any]:
        try:
            problem = json.loads(self.body)
        except ValueError:
            return {}
        return problem if isinstance(problem, dict) else {}

    @property
    def is_from_old_node(self) -> bool:
        """Whether an error comes from a node before 0.5.0."""
        return self.is_from_node and "code" not in self._problem

    @property
    def code(self) -> str:
        """The code of an error."""
        if not self.is_from_node:
            return status_code(self.status)
        return str(self._problem.get("code") or inferred_code(self.status, self.reason))

    @property
    def needs_upgrade(self) -> bool:
        """Whether some nodes of the cluster lack the requested feature."""
        return self.status == 503 and self.code == "upgrade-required"

    @property
    def reason(self) -> str:
        """The explanation of an error, which may come from a proxy."""
        return str(self._problem.get("detail")
                   or f"HTTP {self.status}: {self.body[:200].decode(errors='replace').strip()}")


# Tells a node's successful response from a proxy's own page. It is only asked about responses without a revision.
Expectation = Callable[[Response], bool]


def is_replayed(response: Response) -> bool:
    """The only success on a key that may lack a revision: a retry after a snapshot was restored."""
    return response.header(b"idempotency-replayed") is not None


def is_empty(response: Response) -> bool:
    return response.status == 204


def is_batch(response: Response) -> bool:
    return response.body.startswith(b"[{") and b'"status":' in response.body


def is_binary_batch(response: Response) -> bool:
    return BINARY_BATCH.encode() in response.head


def is_event_stream(response: Response) -> bool:
    return (response.header(b"content-type") or "").startswith("text/event-stream")


def has_member(name: str) -> Expectation:
    """Expects a JSON object with this member."""
    member = f'"{name}":'.encode()
    return lambda response: response.body.startswith(b"{") and member in response.body


class Parser:
    def __init__(self) -> None:
        # Whether the next successful response is an event stream. It is returned without a body; see `take_chunks`.
        self.expects_stream = False
        # Whether the peer will send no further response.
        self.is_closing = False
        self._rest = b""
        self._response: Response | None = None
        self._chunks: list[bytes] = []
        self._missing = 0
        self._is_chunked = False
        self._is_last_chunk = False

    def feed(self, data: bytes) -> list[Response]:
        """Returns the responses that `data` completes."""
        if self._rest:
            data = self._rest + data
        responses: list[Response] = []
        index, size = 0, len(data)
        try:
            while index < size:
                if self._response is None and (match := _USUAL.match(data, index)):
                    head, status, length, tag = match.group(0, 1, 2, 3)
                    if length == b"0":
                        responses.append(Response(_SUCCESSES[status], head, tag.decode()))
                        index = match.end()
                        continue
                    if (end := (start := match.end()) + int(length)) <= size:
                        responses.append(Response(_SUCCESSES[status], head, tag.decode(), data[start:end]))
                        index = end
                        continue
                step = self._read_head if self._response is None else self._read_body
                if (end := step(data, index, responses)) < 0:
                    break
                index = end
        except ValueError:
            raise ProtocolError("The response is not valid HTTP/1.1.") from None
        self._rest = data[index:]
        if size - index > MAX_HEAD:
            raise ProtocolError("The response's headers are too long.")
        return responses

    def take_chunks(self) -> bytes:
        chunks, self._chunks = self._chunks, []
        return b"".join(chunks)

    @property
    def is_in_body(self) -> bool:
        return self._response is not None

    def _read_head(self, data: bytes, index: int, responses: list[Response]) -> int:
        if data[index:index + 7] != b"HTTP/1." and len(data) >= index + 7:
            raise ProtocolError("The response is not HTTP. Is this the node's HTTP port, and does it require TLS?")
        end = data.find(b"\r\n\r\n", index) + 4
        if end < 4:
            return -1
        head = data[index:end].lower()
        tag = _TAG.search(head)
        response = Response(int(head[9:12]), data[index:end], tag[1].decode() if tag else "")
        if response.status in (204, 304):
            self._finish(response, responses)
        elif match := _LENGTH.search(head):
            length = int(match[1])
            if end + length <= len(data):
                response.body = data[end:end + length]
                self._finish(response, responses)
                return end + length
            self._response, self._missing, self._is_chunked = response, length, False
            self.expects_stream = False
        elif response.header(b"transfer-encoding") == "chunked":
            self._response, self._is_chunked, self._is_last_chunk = response, True, False
            self.expects_stream &= response.status == 200
            if self.expects_stream:
                responses.append(response)
        else:
            raise ProtocolError(f"The response with status {response.status} has no length.")
        return end

    def _read_body(self, data: bytes, index: int, responses: list[Response]) -> int:
        if self._missing:
            self._chunks.append(chunk := data[index:index + self._missing])
            self._missing -= len(chunk)
            if not self._missing and not self._is_chunked:
                self._end_body(responses)
            return index + len(chunk)
        end = data.find(b"\r\n", index)
        if end < 0:
            return -1
        if self._is_last_chunk:
            if end == index:
                self._end_body(responses)
        elif end > index:
            self._missing = abs(int(data[index:end].partition(b";")[0], 16))
            self._is_last_chunk = not self._missing
        return end + 2

    def _end_body(self, responses: list[Response]) -> None:
        response, self._response = self._response, None
        if response and not self.expects_stream:
            response.body = self.take_chunks()
            self._finish(response, responses)

    def _finish(self, response: Response, responses: list[Response]) -> None:
        if b"\r\nconnection: close" in response.head.lower():
            self.is_closing = True
        responses.append(response)
