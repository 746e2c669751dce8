"""The changes of a map, as an iterator and as a live copy."""

import json
import math
from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Generic, TypeVar

from ._cluster import logger
from ._codec import Codec, decode, scan_object, scanned_bytes
from ._core import Core, backoff, check
from ._effects import Emit, Failure, Invoke, Items, Op, Read, Runtime, iteration, operation
from ._errors import ClosedError, DecodeError, KVError, UnavailableError
from ._http import Subscription, is_event_stream
from ._keys import KeyOperations
from ._types import Duration, Revision, parameter

V = TypeVar("V")

# Nodes send a comment at least every 15 seconds.
STREAM_SILENCE = 20.0


@dataclass(frozen=True)
class Change(Generic[V]):
    """A key has a new value, or was deleted, expired or evicted."""

    key: str
    # None for a deletion that a replica has inferred after a gap.
    revision: Revision | None
    # Pass it to `changes` to resume. Changes shortly before this one may be repeated.
    cursor: str | None = field(repr=False)
    _data: bytes | None = field(repr=False)
    _codec: Codec[V] = field(repr=False)

    @property
    def is_deleted(self) -> bool:
        return self._data is None

    @cached_property
    def value(self) -> V | None:
        """None if the key is gone. It is decoded on access, so a `DecodeError` does not end the iteration."""
        return None if self._data is None else decode(self._codec, self._data, self.key)


@dataclass(frozen=True)
class Gap:
    """Deletions may have been missed. Discard the keys whose revisions have these partitions: those that still exist
    follow."""

    partitions: frozenset[int] = field(repr=False)


class Mark:
    """All earlier changes have been delivered."""


class Watcher(Generic[V]):
    """Reads the event stream of a map, and reopens it when it ends."""

    def __init__(self, core: Core, name: str, prefix: str, cursor: str | None, codec: Codec[V]) -> None:
        self.is_current = False
        self._core = core
        self._query = parameter("map", name) + parameter("prefix", prefix or None)
        self._cursor = cursor
        self._codec = codec
        self._subscription: Subscription | None = None
        self._buffer = bytearray()
        self._failures = 0

    def close(self) -> None:
        self.is_current = False
        if self._subscription:
            self._subscription.close()
        self._subscription = None
        self._buffer.clear()

    def read(self, deadline: float | None = None) -> Op[list[Change[V] | Gap | Mark]]:
        """Waits for events. The list is empty after a failure, or if only a part of an event has arrived."""
        subscription = self._subscription = self._subscription or (yield from self._open(deadline))
        data = yield Read(subscription, STREAM_SILENCE, deadline or math.inf)
        if isinstance(data, Failure):
            self.close()
            self._failures = max(1, self._failures)
            return []
        searched = max(0, len(self._buffer) - 1)
        self._buffer += data
        end = self._buffer.rfind(b"\n\n", searched)
        if end < 0:
            return []
        text = self._buffer[:end].decode()
        del self._buffer[:end + 2]
        return [event for block in text.split("\n\n") if (event := self._parse(block))]

    def _open(self, deadline: float | None) -> Op[Subscription]:
        if self._failures:
            yield backoff(self._failures)
        self._failures += 1
        query = self._query + parameter("from", self._cursor)
        response = check((yield from self._core.poll("/v1/watch", query, 2, is_event_stream, True, deadline)))
        if not response.subscription:
            raise UnavailableError("The response is not an event stream. A proxy may be buffering it.")
        return response.subscription

    def _parse(self, block: str) -> Change[V] | Gap | Mark | None:
        fields = {name: value for name, _, value in (line.partition(": ") for line in block.split("\n"))}
        self._cursor = fields.get("id", self._cursor)
        event = fields.get("event")
        if event == "mark":
            self.is_current, self._failures = True, 0
            return Mark()
        if event == "reset":
            self.is_current = False
            return Gap(frozenset(json.loads(fields["data"])["partitions"]))
        if event not in ("put", "delete", "expire", "evict"):
            return None
        members, _ = scan_object(fields["data"])
        data = scanned_bytes(members) if event == "put" else None
        return Change(members["key"], Revision.parse(members["revision"]), self._cursor, data, self._codec)


class Replica(Mapping[str, V]):
    """A read-only copy of a map that is kept up to date in the background. Reading it never waits."""

    def __init__(self, core: Core, runtime: Runtime, name: str, prefix: str, codec: Codec[V],
                 on_change: Callable[[Change[V]], object] | None) -> None:
        # Why the updates are refused, such as a revoked token. They are retried.
        self.error: KVError | None = None
        self._core = core
        self._runtime = runtime
        self._name = name
        self._prefix = prefix
        self._codec = codec
        self._on_change = on_change
        self._values: dict[str, V] = {}
        self._revisions: dict[str, Revision] = {}
        # Keys from before a gap. Those that are not sent again before the next mark were deleted.
        self._unconfirmed: set[str] = set()
        self._watcher = Watcher(core, name, prefix, None, codec)
        self._process: object = core.process
        self._cancel: Callable[[], object] | None = None

    @property
    def is_stale(self) -> bool:
        """Whether the copy is disconnected, catching up or closed."""
        self._current()
        return not self._watcher.is_current or not self._cancel or self._core.is_closed

    @property
    def undecodable_keys(self) -> set[str]:
        """The keys that are left out because the codec cannot decode their values."""
        return self._revisions.copy().keys() - self._current().copy().keys()

    def close(self) -> None:
        """Stops the updates."""
        cancel, self._cancel = self._cancel, None
        if cancel:
            cancel()

    def __enter__(self) -> "Replica[V]":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> "Replica[V]":
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __getitem__(self, key: str) -> V:
        return self._current()[key]

    def __len__(self) -> int:
        return len(self._current())

    def __iter__(self) -> Iterator[str]:
        return iter(self.copy())

    def __repr__(self) -> str:
        return f"<kvd.Replica of {self._name}, {len(self._values)} keys>"

    def copy(self) -> dict[str, V]:
        """Returns a snapshot. Unlike `dict(replica)`, it is safe while keys are being deleted."""
        return self._current().copy()

    def items(self) -> ItemsView[str, V]:
        return self.copy().items()

    def values(self) -> ValuesView[V]:
        return self.copy().values()

    def _current(self) -> dict[str, V]:
        if self._process is not self._core.process and self._cancel:
            with self._core.writes.lock:
                if self._process is not self._core.process:
                    # The background task did not survive a fork.
                    self._watcher = Watcher(self._core, self._name, self._prefix, None, self._codec)
                    self._unconfirmed = set(self._revisions) | set(self._values)
                    self._start()
        return self._values

    def _start(self) -> None:
        self._process = self._core.process
        self._cancel = self._runtime.spawn(self._follow(self._watcher))

    def _load(self, deadline: float) -> Op[None]:
        try:
            while not self._watcher.is_current:
                for event in (yield from self._watcher.read(deadline)):
                    self._apply(event)
        except BaseException:
            self._watcher.close()
            raise
        self._start()

    def _follow(self, watcher: Watcher[V]) -> Op[None]:
        try:
            while True:
                changes = [change for event in (yield from self._read(watcher)) for change in self._apply(event)]
                for change in changes:
                    try:
                        if self._on_change and self._cancel:
                            yield Invoke(self._on_change, change)
                    except Exception:
                        logger.exception("The on_change function of the replica of %s failed.", self._name)
        except ClosedError:
            pass
        finally:
            watcher.close()

    def _read(self, watcher: Watcher[V]) -> Op[list[Change[V] | Gap | Mark]]:
        try:
            events = yield from watcher.read()
        except KVError as error:
            if isinstance(error, ClosedError):
                raise
            if not self.error:
                logger.warning("Still trying to update the replica of %s: %s", self._name, error)
            self.error = error
            return []
        self.error = None
        return events

    def _apply(self, event: Change[V] | Gap | Mark) -> list[Change[V]]:
        """Returns the changes that the event makes to the copy."""
        if isinstance(event, Gap):
            self._unconfirmed |= {key for key, known in self._revisions.items() if known.partition in event.partitions}
            return []
        if isinstance(event, Mark):
            return [change for key in list(self._unconfirmed)
                    for change in self._apply(Change(key, None, None, None, self._codec))]
        key, known = event.key, self._revisions.get(event.key)
        was_unconfirmed = key in self._unconfirmed
        self._unconfirmed.discard(key)
        if known and event.revision and (event.revision == known or event.revision < known and not was_unconfirmed):
            return []
        if event._data is None or event.revision is None:
            self._values.pop(key, None)
            return [event] if self._revisions.pop(key, None) else []
        try:
            self._values[key] = decode(self._codec, event._data, key)
        except DecodeError as error:
            logger.warning("The replica of %s omits a key. %s", self._name, error)
            self._values.pop(key, None)
        self._revisions[key] = event.revision
        return [event]


class WatchOperations(KeyOperations[V]):
    @iteration
    def changes(self, prefix: str = "", *, cursor: str | None = None) -> Items[Change[V] | Gap]:
        """Iterates over the existing keys and then every change, until the iterator or the client is closed.

        `cursor` resumes from an earlier change. "now" skips the keys that exist when the iteration starts.
        """
        watcher = Watcher(self._core, self.name, prefix, cursor, self._codec)
        try:
            while True:
                for event in (yield from watcher.read()):
                    if not isinstance(event, Mark):
                        yield Emit(event)
        except ClosedError:
            return
        finally:
            watcher.close()

    @operation
    def replica(self, prefix: str = "", *, on_change: Callable[[Change[V]], Any] | None = None,
                timeout: Duration | None = None) -> Op[Replica[V]]:
        """Loads a live copy of the map. `on_change` is called in the background after each later change."""
        replica = Replica(self._core, self._runtime, self.name, prefix, self._codec, on_change)
        yield from replica._load(self._core.deadline(timeout))
        return replica
