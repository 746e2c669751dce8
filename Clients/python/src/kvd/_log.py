"""Ordered logs."""

import dataclasses
import json
import math
from dataclasses import dataclass, field
from functools import cache, cached_property
from typing import Any, Generic, Literal, TypeVar

from ._call import POLL_SECONDS, Call, Kind, check
from ._codec import Codec, content_type, decode, dumps, scan_object, scanned_bytes, skip_separators
from ._core import Core
from ._effects import Emit, Items, Op, Runtime
from ._errors import ClosedError
from ._http import has_member, is_empty
from ._keys import write_kind
from ._methods import iteration, operation
from ._types import Concern, Duration, check_name, concern_parameter, format_duration, parameter

V = TypeVar("V")

_READ = Kind("list", has_member("messages"), has_timeout=False, wait=2)
_POLL = Kind(None, has_member("messages"), has_timeout=False, wait=POLL_SECONDS)
_CONFIGURE = Kind("settings", has_member("keep"), is_write=True, has_timeout=False, wait=2)
_DELETE = Kind("settings", is_empty, is_write=True, has_timeout=False, wait=2)
_has_position = has_member("position")


@cache
def _append_kind(concern: Concern | None) -> Kind:
    return dataclasses.replace(write_kind(concern), expected=_has_position)


@dataclass(frozen=True)
class Message(Generic[V]):
    """A message of a log."""

    position: int
    # Whether messages are missing before this one: the log has dropped them, or has restarted at position 1.
    follows_gap: bool
    _data: bytes = field(repr=False)
    _codec: Codec[V] = field(repr=False)

    @cached_property
    def value(self) -> V:
        """It is decoded on access, so a `DecodeError` does not end the iteration."""
        return decode(self._codec, self._data, self.position)


def parse_page(text: str) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """Returns the page without its messages, and those as `scan_object` does."""
    start = index = text.index('"messages":[') + len('"messages":[')
    messages = []
    while text[index := skip_separators(text, index)] != "]":
        message, index = scan_object(text, index)
        messages.append(message)
    return json.loads(text[:start] + text[index:]), messages


class LogOperations(Generic[V]):
    def __init__(self, core: Core, runtime: Runtime, name: str, codec: Codec[V]) -> None:
        self.name = check_name(name)
        self._core = core
        self._runtime = runtime
        self._codec = codec
        self._path = "/v1/logs/" + name

    def __repr__(self) -> str:
        return f"<kvd.{type(self).__name__} {self.name}>"

    @operation
    def append(self, value: V, *, concern: Concern | None = None, timeout: Duration | None = None) -> Op[int]:
        """Appends a message and returns its position."""
        return self._append(value, concern, timeout)

    def _append(self, value: V, concern: Concern | None, timeout: Duration | None) -> Op[int]:
        core, body = self._core, self._codec.encode(value)
        response = yield from core.write(Call(
            _append_kind(concern), "POST", self._path, concern_parameter(concern), core.deadline(timeout),
            f"Content-Type: {content_type(self._codec, body)}\r\n", body), self.name)
        return int(json.loads(check(response).body)["position"])

    @iteration
    def messages(self, start: int | Literal["now"] | None = None, *, last: int | None = None, follow: bool = True
                 ) -> Items[Message[V]]:
        """Iterates over the messages from position `start`, or from the oldest. "now" skips those that exist when the
        iteration starts. `last` starts that many messages before the end instead.

        It waits for new messages until the iterator or the client is closed. With `follow=False` it ends after those
        that exist when the iteration starts, and each page has the client's timeout.
        """
        core = self._core
        cursor: object = start or None
        if last is not None:
            if start is not None or last < 0:
                raise ValueError("last must not be negative, and cannot be combined with start.")
            cursor = -last or "now"
        expected = start if isinstance(start, int) and start > 0 else None
        has_gap, end = False, math.inf
        # The first request does not wait: its cursor fixes what "now" is, and which log the position refers to.
        wait = ""
        while True:
            query = "&ids=cursor&limit=1000&read=committed" + parameter("from", cursor) + wait
            if follow:
                try:
                    response = yield from core.poll(_POLL, self._path, query)
                except ClosedError:
                    return
                wait = f"&wait={POLL_SECONDS}s"
            else:
                response = yield from core.call(Call(_READ, "GET", self._path, query, core.deadline(None)))
            page, messages = parse_page(check(response).body.decode())
            has_gap = has_gap or page.get("reset", False) or expected is not None and page["first"] > expected
            if not follow:
                end = min(end, page["last"])
            for message in messages:
                if message["position"] > end:
                    return
                yield Emit(Message(message["position"], has_gap, scanned_bytes(message), self._codec))
                has_gap = False
            cursor, expected = page["cursor"], page["next"]
            if page["next"] > end:
                return

    @operation
    def configure(self, *, messages: int | None = None, age: Duration | None = None, size: int | None = None,
                  timeout: Duration | None = None) -> Op[None]:
        """Replaces the retention limits: the number of messages, their age, and their size in bytes."""
        limits = {"messages": messages, "age": None if age is None else format_duration(age), "bytes": size}
        body = dumps({"keep": {name: limit for name, limit in limits.items() if limit is not None}}).encode()
        call = Call(_CONFIGURE, "PUT", self._path, "", self._core.deadline(timeout), body=body)
        check((yield from self._core.write(call, self.name)))

    @operation
    def delete(self, *, timeout: Duration | None = None) -> Op[None]:
        """Deletes the log. It restarts at position 1."""
        call = Call(_DELETE, "DELETE", self._path, "", self._core.deadline(timeout))
        response = yield from self._core.write(call, self.name)
        if response.status != 404:
            check(response)
