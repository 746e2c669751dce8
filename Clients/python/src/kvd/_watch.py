"""The changes of a map, as an iterator and as a live copy."""

import dataclasses
import json
import re
from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from dataclasses import dataclass, field
from functools import cached_property
from time import monotonic
from typing import Any, Generic, TypeVar

from ._bulk import BulkOperations
from ._call import Kind, check
from ._clock import uptime
from ._cluster import TIMED_OUT
from ._codec import JSON_TYPE, Codec, decode, scan_object, scanned_bytes
from ._effects import WATCH_INTERVAL, Emit, Failure, Invoke, Items, Op, Read, backoff
from ._errors import ClosedError, DecodeError, KVError, UnavailableError
from ._events import logger
from ._http import Subscription, is_event_stream
from ._methods import iteration, operation
from ._types import Duration, Revision, parameter

V = TypeVar("V")

# Seconds of silence that end a stream. Nodes send a keepalive at least every 1.5 s, and those before 0.5.0 an empty
# comment every 15 s.
STREAM_SILENCE = 3.0
LEGACY_STREAM_SILENCE = 20.0
# Seconds for which a stream stays at an address that the client no longer prefers.
MIN_STAY = 10.0
# A replica that has not read its stream for this many seconds cannot tell how old the bytes in it are.
MAX_PAUSE = 3.0
MAX_REMEMBERED = 10_000
# The fraction by which a node's clock may be slower than this one.
MAX_DRIFT = 0.001

_STREAM = Kind(None, is_event_stream, has_timeout=False, wait=2, is_stream=True)
_COMMENTS = re.compile(rb"(?::.*\n)+")
_KEEPALIVE = re.compile(rb"^:keepalive (\d+)\n", re.MULTILINE)
# The usual event: a key without escapes, and a value that is stored as JSON.
_JSON_PUT = re.compile(r'event: put\ndata: \{"key":"([^"\\]*)","revision":"(\d+)-(\d+)-(\d+)",'
                       r'"type":"application/json","value":(?!")(.*)\}')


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


class StreamClock:
    """Tells from the times in its keepalives how old the events of a stream are, however long they were buffered."""

    def __init__(self) -> None:
        # In `uptime`: when the stream began, and when the node sent the last keepalive; None without keepalives.
        self._origin = uptime()
        self.confirmed_at: float | None = None
        self._age = 0.0
        self._has_events = True

    def note(self, data: bytes | bytearray, has_events: bool) -> None:
        """Takes complete lines."""
        self._has_events |= has_events
        if not (ages := _KEEPALIVE.findall(data)):
            return
        age, now = int(ages[-1]) / 1000, uptime()
        # A stream that was idle for a whole interval has no backlog, whatever has happened to either clock.
        is_idle = not self._has_events and len(ages) == 1
        self._origin = now - age if is_idle else min(now - age, self._origin + MAX_DRIFT * (age - self._age))
        self.confirmed_at, self._age, self._has_events = self._origin + age, age, has_events


class Watcher(Generic[V]):
    """Reads the event stream of a map, and reopens it when it ends."""

    def __init__(self, values: BulkOperations[V], prefix: str, cursor: str | None) -> None:
        self.is_current = False
        self._values = values
        self._core = values._core
        self._query = parameter("map", values.name) + parameter("prefix", prefix or None)
        self._cursor = cursor
        self._codec = values._codec
        self._opened_at = 0.0
        # Since when it has waited in vain, or None.
        self._silent_since: float | None = None
        self.clock = StreamClock()
        # The keys of parsed changes whose stored bytes may differ from those in the stream.
        self._inexact: list[str] = []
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
        """Waits briefly for events."""
        subscription = self._subscription = self._subscription or (yield from self._open(deadline))
        if not (data := (yield from self._receive(subscription))):
            return []
        searched = max(0, len(self._buffer) - 1)
        self._buffer += data
        end = self._buffer.rfind(b"\n\n", searched)
        text, cursor = self._buffer[:max(0, end)].decode(), self._cursor
        taken = end + 2 if end >= 0 else 0
        if comments := _COMMENTS.match(self._buffer, taken):
            taken = comments.end()
        self.clock.note(self._buffer[:taken], end >= 0)
        del self._buffer[:taken]
        events = [event for block in text.split("\n\n") if (event := self._parse(block))]
        return (yield from self._restore_bytes(events, cursor)) if self._inexact else events

    def _receive(self, subscription: Subscription) -> Op[bytes]:
        """Closes the stream if it has failed, or should move to another address."""
        cluster, monitor, address = self._core.cluster, self._core.monitor, subscription.address
        now = monotonic()
        if now >= monitor.due:
            monitor.run(now)
        if self.is_current and address is not cluster.current and cluster.current.is_connected \
                and now > self._opened_at + MIN_STAY:
            self.close()
            return b""
        since = self._silent_since = self._silent_since or now
        data: bytes | Failure = yield Read(subscription, WATCH_INTERVAL)
        limit = STREAM_SILENCE if self.clock.confirmed_at and self.is_current else LEGACY_STREAM_SILENCE
        if data == b"" and (monitor.is_lost(address, since) or monotonic() > since + limit):
            data = Failure(TIMED_OUT, True)
        if isinstance(data, Failure):
            if data.was_sent and not self._core.is_closed:
                cluster.fail(address, since, data.reason)
            self.close()
            self._failures = max(1, self._failures)
            return b""
        if data:
            self._silent_since = None
        return data

    def _restore_bytes(self, events: list[Change[V] | Gap | Mark], cursor: str | None
                       ) -> Op[list[Change[V] | Gap | Mark]]:
        """A stream has spaces in place of the line breaks in JSON, so the values are read again."""
        keys, self._inexact = self._inexact, []
        try:
            parts = yield from self._values._read_batches(keys, "committed", self._core.deadline(None))
        except KVError:
            self.close()
            self._cursor, self._failures = cursor, 1
            return []
        stored = {(key, each.version): each.body for some, results in parts
                  for key, each in zip(some, results.rows()) if each.status == 200}
        return [dataclasses.replace(event, _data=stored.get((event.key, event.revision), event._data))
                if isinstance(event, Change) and event.revision else event for event in events]

    def _open(self, deadline: float | None) -> Op[Subscription]:
        if self._failures:
            yield backoff(self._failures)
        self._failures += 1
        query = self._query + parameter("from", self._cursor)
        response = check((yield from self._core.poll(_STREAM, "/v1/watch", query, deadline, "Kvd-Keepalive: true\r\n")))
        if not response.subscription:
            raise UnavailableError("The response is not an event stream. A proxy may be buffering it.")
        self._opened_at, self._silent_since, self.clock = monotonic(), None, StreamClock()
        return response.subscription

    def _parse(self, block: str) -> Change[V] | Gap | Mark | None:
        if self._codec.content_type == JSON_TYPE and (match := _JSON_PUT.fullmatch(block)):
            key, partition, epoch, offset, source = match.groups()
            revision = tuple.__new__(Revision, (int(partition), int(epoch), int(offset)))
            return Change(key, revision, self._cursor, source.encode(), self._codec)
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
        if data and b" " in data and members.get("type") == JSON_TYPE != self._codec.content_type:
            self._inexact.append(members["key"])
        return Change(members["key"], Revision.parse(members["revision"]), self._cursor, data, self._codec)


class Replica(Mapping[str, V]):
    """A read-only copy of a map that is kept up to date in the background. Reading it never waits."""

    def __init__(self, values: BulkOperations[V], prefix: str,
                 on_change: Callable[[Change[V]], object] | None) -> None:
        # Why the updates are refused, such as a revoked token. They are retried.
        self.error: KVError | None = None
        self._source = values
        self._core = values._core
        self._name = values.name
        self._prefix = prefix
        self._codec = values._codec
        self._on_change = on_change
        self._values: dict[str, V] = {}
        self._revisions: dict[str, Revision] = {}
        # Keys from before a gap. Those that are not sent again before the next mark were deleted.
        self._unconfirmed: set[str] = set()
        self._watcher = Watcher(values, prefix, None)
        # In `uptime`: when the stream was last read, and until when that keeps the copy current.
        self._read_at = uptime()
        self._current_until = 0.0
        self._was_paused = False
        self._process: object = self._core.process
        self._cancel: Callable[[], object] | None = None

    @property
    def is_stale(self) -> bool:
        """Whether the copy is disconnected, catching up or closed, or its updates have been paused."""
        self._current()
        return (uptime() > self._current_until or not self._watcher.is_current or not self._cancel
                or self._core.is_closed)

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
                    self._watcher = Watcher(self._source, self._prefix, None)
                    self._unconfirmed = set(self._revisions) | set(self._values)
                    self._start()
        return self._values

    def _start(self) -> None:
        self._process = self._core.process
        self._cancel = self._source._runtime.spawn(self._follow(self._watcher))

    def _load(self, timeout: Duration | None) -> Op[None]:
        deadline, size = self._core.deadline(timeout), 0
        try:
            while not self._watcher.is_current:
                if monotonic() >= deadline:
                    raise UnavailableError(f"The call timed out. The replica has {size} keys, and gets no more.")
                self._update(self._watcher, (yield from self._watcher.read(deadline)))
                if len(self._revisions) > size:
                    deadline, size = self._core.deadline(timeout), len(self._revisions)
        except BaseException:
            self._watcher.close()
            raise
        self._start()

    def _follow(self, watcher: Watcher[V]) -> Op[None]:
        try:
            while True:
                for change in self._update(watcher, (yield from self._read(watcher))):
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

    def _update(self, watcher: Watcher[V], events: list[Change[V] | Gap | Mark]) -> list[Change[V]]:
        """Applies events, and judges whether the copy is current. Returns the changes."""
        changes = [change for event in events for change in self._apply(event)]
        now = uptime()
        self._was_paused |= now > self._read_at + MAX_PAUSE
        self._read_at = now
        if self._was_paused and watcher.is_current:
            # The connection may also have been dropped without notice. Only a new one shows what is current.
            self._was_paused = False
            watcher.close()
        self._current_until = (watcher.clock.confirmed_at or now) + MAX_PAUSE if watcher.is_current else 0
        return changes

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


class WatchOperations(BulkOperations[V]):
    @iteration
    def changes(self, prefix: str = "", *, cursor: str | None = None) -> Items[Change[V] | Gap]:
        """Iterates over the existing keys and then every change, until the iterator or the client is closed.

        `cursor` resumes from an earlier change. "now" skips the keys that exist when the iteration starts.
        """
        watcher = Watcher(self, prefix, cursor)
        # The changes since the last mark, which a stream repeats when it is reopened.
        delivered: set[tuple[str, Revision | None, bool]] = set()
        try:
            while True:
                for event in (yield from watcher.read()):
                    if not isinstance(event, Change):
                        delivered.clear()
                    elif (change := (event.key, event.revision, event.is_deleted)) in delivered:
                        continue
                    elif len(delivered) < MAX_REMEMBERED:
                        delivered.add(change)
                    if not isinstance(event, Mark):
                        yield Emit(event)
        except ClosedError:
            return
        finally:
            watcher.close()

    @operation
    def replica(self, prefix: str = "", *, on_change: Callable[[Change[V]], Any] | None = None,
                timeout: Duration | None = None) -> Op[Replica[V]]:
        """Loads a live copy of the map. `on_change` is called in the background after each later change.

        `timeout` limits the time without progress.
        """
        replica = Replica(self, prefix, on_change)
        yield from replica._load(timeout)
        return replica
