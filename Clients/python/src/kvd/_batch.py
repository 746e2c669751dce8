"""The formats of a batch that applies one operation to many keys: binary, and JSON for nodes before 0.5.0."""

import functools
import io
import json
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from ._call import RETRYABLE
from ._codec import dumps, embed_any, stored_bytes
from ._errors import KVError, UnavailableError, UnknownOutcomeError, inferred_code, refusal, status_code, with_code
from ._recent import Version, parse_version
from ._types import parameter, ttl_member

# Half of `limits.batchBody`.
MAX_BATCH_BYTES = 512 << 10
# Added to a status that a worker has chosen, and that would otherwise be retried.
HANDLER_STATUS = 1000
NO_VERSION = (0, 0, 0)
_CODES = {1: "lapsed", 2: "upgrade-required", 3: "stale-ticket", 4: "results-full", 5: "acknowledged"}
_versions = struct.Struct(">IIQ").iter_unpack


@functools.lru_cache
def _query(op: str, name: str, content_type: str | None, ttl: str | None) -> str:
    return f"&op={op}&map={name}" + parameter("type", content_type) + parameter("ttl", ttl)


@dataclass(slots=True)
class Batch:
    map: str
    op: str
    keys: list[str]
    values: list[bytes] = field(default_factory=list)
    content_type: str | None = None
    ttl: str | None = None

    def select(self, indexes: Sequence[int]) -> "Batch":
        return Batch(self.map, self.op, [self.keys[index] for index in indexes],
                     [self.values[index] for index in indexes] if self.values else [], self.content_type, self.ttl)

    def split(self, count: int, is_binary: bool) -> Iterator[tuple["Batch", bytes]]:
        """Yields parts of at most `count` keys that fit into a request, each with its body."""
        for start in range(0, len(self.keys), count):
            part = self if len(self.keys) <= count else Batch(
                self.map, self.op, self.keys[start:start + count], self.values[start:start + count],
                self.content_type, self.ttl)
            if len(part.keys) > 1 and sum(map(len, part.values)) > MAX_BATCH_BYTES \
                    or len(body := part.encode(is_binary)) > MAX_BATCH_BYTES and len(part.keys) > 1:
                yield from part.split((len(part.keys) + 1) // 2, is_binary)
            else:
                yield part, body

    def query(self) -> str:
        """Returns the parameters of the binary format."""
        return _query(self.op, self.map, self.content_type, self.ttl)

    def encode(self, is_binary: bool) -> bytes:
        if is_binary:
            parts = [*map(str.encode, self.keys), *self.values]
            return b"".join([struct.pack(f">I{len(parts)}I", len(self.keys), *map(len, parts)), *parts])
        head = dumps({"op": self.op, "map": self.map} | ({"ttl": ttl_member(self.ttl)} if self.ttl else {}))[:-1]
        tails = [',"value":' + embed_any(self.content_type or "", value) for value in self.values]
        items = [f'{head},"key":{dumps(key)}{tail}}}' for key, tail in zip(self.keys, tails or [""] * len(self.keys))]
        return f"[{','.join(items)}]".encode()


class Result(NamedTuple):
    status: int
    # The number of an error's code, or 0.
    code: int
    version: Version
    # A value, or the message of an error.
    body: bytes

    def error(self) -> KVError:
        reason, code = self.body.decode(errors="replace"), _CODES.get(self.code) or status_code(self.status % 1000)
        if self.status == 504:
            return UnknownOutcomeError(reason)
        if self.status in RETRYABLE:
            return with_code(UnavailableError(reason), code)
        return refusal(self.status % HANDLER_STATUS, reason, code)

    def after(self, earlier: "Result", may_be_applied: bool) -> "Result":
        """Returns what two attempts say about an operation. Nodes do not remember failures with 429 or 5xx."""
        if earlier.status not in RETRYABLE and not 500 <= earlier.status < HANDLER_STATUS:
            return earlier
        if (500 <= self.status < HANDLER_STATUS or self.status == 429) and (may_be_applied or earlier.status == 504):
            return Result(504, 0, NO_VERSION, b"The write may have been applied. " + self.body)
        return self


class Results(NamedTuple):
    """The columns of the results. Successes are processed without a loop in Python."""

    statuses: Sequence[int]
    codes: Sequence[int]
    versions: Sequence[Version]
    bodies: Sequence[bytes]

    @classmethod
    def of(cls, rows: Sequence[Result]) -> "Results":
        return cls(*map(list, zip(*rows)))  # type: ignore[arg-type, unused-ignore]

    def rows(self) -> list[Result]:
        return list(map(Result, *self))

    @classmethod
    def decode(cls, body: bytes, count: int, is_binary: bool) -> "Results":
        if not is_binary:
            return cls.of(list(map(_parse_result, json.loads(body))))
        bodies = [b""] * count
        if len(body) > 4 + 24 * count:
            (values := io.BytesIO(body)).seek(4 + 24 * count)
            bodies = list(map(values.read, struct.unpack_from(f">{count}I", body, 4 + 20 * count)))
        return cls(struct.unpack_from(f">{count}H", body, 4), body[4 + 3 * count:4 + 4 * count],
                   list(_versions(body[4 + 4 * count:4 + 20 * count])), bodies)


def _parse_result(item: dict[str, object]) -> Result:
    status, reason = int(str(item["status"])), str(item.get("detail", ""))
    code = item.get("code") or inferred_code(status, reason)
    return Result(status + HANDLER_STATUS * ("handler" in item),
                  next((number for number, name in _CODES.items() if name == code), 0),
                  parse_version(str(item["etag"])) if "etag" in item else NO_VERSION,
                  stored_bytes(item) if "value" in item else reason.encode())
