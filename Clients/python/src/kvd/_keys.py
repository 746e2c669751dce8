"""Operations on single keys, and a map's settings."""

import contextlib
import json
import operator
from collections.abc import Mapping, Sequence
from time import monotonic
from typing import Any, Generic, TypeVar

from ._codec import JSON, JSON_TYPE, Codec, content_type, decode, dumps
from ._core import FIRST_ATTEMPT, Core, check
from ._effects import Op, Runtime, operation
from ._errors import KVError, RefusedError, UnknownOutcomeError
from ._http import Response, has_member
from ._types import (
    Concern, Condition, Duration, Entry, Mode, ReadLevel, Revision, Settings, check_name, concern_parameter,
    condition_field, format_duration, parameter, parse_duration, quote_key, ttl_parameters)
from ._windows import Ticket

T = TypeVar("T")
V = TypeVar("V")

# Seconds after which a write suggests that workers check the map's writes.
SLOW_WRITE = 0.1
# Seconds that a worker has for a job (`limits.jobTimeout`), and a margin.
JOB_TIME = 12.0
MAX_KNOWN_MAPS = 4096


def revision_of(response: Response) -> Revision:
    if response.status >= 300 or not response.tag:
        check(response)
        raise UnknownOutcomeError("The write was applied, but its revision is unknown: the data has been restored.")
    partition, epoch, offset = response.tag.split("-")
    return tuple.__new__(Revision, (int(partition), int(epoch), int(offset)))


def integer(name: str, value: int | None) -> str:
    return "" if value is None else f"&{name}={operator.index(value):d}"


class KeyOperations(Generic[V]):
    def __init__(self, core: Core, runtime: Runtime, name: str, codec: Codec[V]) -> None:
        self.name = check_name(name)
        self._core = core
        self._runtime = runtime
        self._codec = codec
        self._path = "/v1/maps/" + name

    def __repr__(self) -> str:
        return f"<kvd.{type(self).__name__} {self.name}>"

    def _read(self, key: str, read: ReadLevel | None, deadline: float, query: str = "", headers: str = ""
              ) -> Op[Response]:
        core = self._core
        path, lane = self._path + "/" + quote_key(key), read or "local"
        if read:
            query += parameter("read", read)
        if written := core.writes.get(self.name, key):
            response = yield from core.call("GET", path, query, deadline, lane, headers, is_grouped=True,
                                            minimum="&min-revision=" + written.rstrip("!"))
            if response.status != 400:
                return response
        response = yield from core.call("GET", path, query, deadline, lane, headers, is_grouped=True)
        if written and response.status != 400:
            # A new mode has moved the key to another partition.
            core.writes.forget(self.name, key)
        return response

    def _write(self, method: str, key: str, query: str, deadline: float, concern: Concern | None = None,
               condition: Condition | None = None, body: bytes = b"", headers: str = "", idempotency_key: str = ""
               ) -> Op[Response]:
        core = self._core
        path, mode = self._path + "/" + quote_key(key), core.modes.get(self.name)
        suffix = "!" if method == "DELETE" and not query else ""
        if condition is not None:
            headers += "%s: %s\r\n" % condition_field(condition)
        if concern is not None:
            query += concern_parameter(concern)
        is_grouped = mode != "checked" and concern in (None, "majority", 1, "synced")
        # Responses are in order, so writes that wait for the disk are pipelined only with each other.
        lane = self._path if is_grouped and concern != "synced" else f"{self._path} waiting {is_grouped}"
        version, began = core.writes.version, monotonic()
        # This is `_in_window` without its generator, since this is the hot path.
        ticket = Ticket(self.name if mode in (None, "atomic") else (self.name, key), key, 1, deadline)
        try:
            if not core.windows.enter(ticket):
                yield from core.await_admission(ticket, self._learn_mode)
            response = yield from core.call(
                method, path, query, deadline, lane,
                headers + (idempotency_key or core.idempotency_key()), body, is_grouped=is_grouped,
                wait=JOB_TIME if mode == "checked" else FIRST_ATTEMPT)
        finally:
            ticket.is_done = True
            core.windows.leave(ticket)
        if response.status < 300 and response.tag:
            core.writes.record(self.name, key, response.tag + suffix, version)
        # Writes that wait for workers must not be pipelined, or a slow check would delay those of other keys.
        if monotonic() - began > SLOW_WRITE:
            yield from self._learn_mode(deadline)
        return response

    def _in_window(self, key: str | None, writes: int, deadline: float, call: Op[T]) -> Op[T]:
        """`key` is None for a batch."""
        core = self._core
        if core.modes.get(self.name) in (None, "atomic"):
            return core.in_window(Ticket(self.name, key, writes, deadline), call, self._learn_mode)
        return call if key is None else core.in_window(Ticket((self.name, key), key, 1, deadline), call)

    def _learn_mode(self, deadline: float) -> Op[None]:
        modes = self._core.modes
        if self.name in modes:
            return
        try:
            modes[self.name] = None
            with contextlib.suppress(KVError):
                yield from self._settings(min(deadline, monotonic() + 2))
        finally:
            if not modes.get(self.name):
                modes.pop(self.name, None)

    def _note_mode(self, mode: Mode) -> None:
        if len(self._core.modes) >= MAX_KNOWN_MAPS:
            self._core.modes.clear()
        self._core.modes[self.name] = mode
        if mode != "atomic":
            self._core.windows.split(self.name)

    def _put(self, key: str, value: V, query: str, deadline: float, concern: Concern | None,
             condition: Condition | None, headers: str = "") -> Op[Response]:
        body = self._codec.encode(value)
        headers += f"Content-Type: {content_type(self._codec, body)}\r\n"
        return self._write("PUT", key, query, deadline, concern, condition, body, headers)

    def _get(self, key: str, touch: Duration | None, read: ReadLevel | None, timeout: Duration | None) -> Op[Response]:
        if touch is None:
            return self._read(key, read, self._core.deadline(timeout))
        return self._write("GET", key, "&touch=" + format_duration(touch), self._core.deadline(timeout))

    def _value(self, key: str, response: Response) -> V | None:
        if response.status == 200:
            return decode(self._codec, response.body, key)
        if response.status != 404:
            check(response)
        return None

    # Reading

    @operation
    def get(self, key: str, *, touch: Duration | None = None, read: ReadLevel | None = None,
            timeout: Duration | None = None) -> Op[V | None]:
        """Returns the key's value, or None. `touch` also sets its time to live."""
        return self._value(key, (yield from self._get(key, touch, read, timeout)))

    @operation
    def entry(self, key: str, *, touch: Duration | None = None, read: ReadLevel | None = None,
              timeout: Duration | None = None) -> Op[Entry[V] | None]:
        """Like `get`, but also returns the revision and the time to live."""
        response = yield from self._get(key, touch, read, timeout)
        if response.status == 404:
            return None
        value, ttl = decode(self._codec, check(response).body, key), response.header(b"kvd-ttl")
        return Entry(value, revision_of(response), parse_duration(ttl) if ttl else None)

    @operation
    def contains(self, key: str, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Op[bool]:
        """Returns whether the key exists, without transferring its value."""
        response = yield from self._read(key, read, self._core.deadline(timeout), headers="If-None-Match: *\r\n")
        if response.status not in (304, 404):
            check(response)
        return response.status != 404

    # Writing

    @operation
    def set(self, key: str, value: V, *, ttl: Duration | None = None, renew: bool = True,
            condition: Condition | None = None, concern: Concern | None = None, timeout: Duration | None = None
            ) -> Op[Revision]:
        """Stores a value and returns its revision. With `renew=False` an existing key keeps its time to live."""
        query = "" if ttl is None and renew else ttl_parameters(ttl, renew)
        return revision_of((yield from self._put(key, value, query, self._core.deadline(timeout), concern, condition)))

    @operation
    def exchange(self, key: str, value: V, *, ttl: Duration | None = None, condition: Condition | None = None,
                 concern: Concern | None = None, timeout: Duration | None = None) -> Op[V | None]:
        """Stores a value and returns the previous one, which must be under 4 KiB."""
        response = yield from self._put(key, value, ttl_parameters(ttl), self._core.deadline(timeout), concern,
                                        condition, "Prefer: return=representation\r\n")
        return self._value(key, response)

    @operation
    def delete(self, key: str, *, condition: Condition | None = None, concern: Concern | None = None,
               timeout: Duration | None = None) -> Op[bool]:
        """Deletes the key and returns whether it existed."""
        return _exists((yield from self._write("DELETE", key, "", self._core.deadline(timeout), concern, condition)))

    @operation
    def take(self, key: str, *, condition: Condition | None = None, concern: Concern | None = None,
             timeout: Duration | None = None) -> Op[V | None]:
        """Deletes the key and returns its value, which must be under 4 KiB. Only one caller gets it."""
        return self._value(key, (yield from self._write(
            "DELETE", key, "", self._core.deadline(timeout), concern, condition,
            headers="Prefer: return=representation\r\n")))

    @operation
    def touch(self, key: str, ttl: Duration, *, condition: Condition | None = None, concern: Concern | None = None,
              timeout: Duration | None = None) -> Op[bool]:
        """Sets the key's time to live and returns whether it exists."""
        query = "&op=touch&ttl=" + format_duration(ttl)
        return _exists((yield from self._write("POST", key, query, self._core.deadline(timeout), concern, condition)))

    @operation
    def increment(self, key: str, by: int = 1, *, at: str | None = None, min: int | None = None,
                  max: int | None = None, ttl: Duration | None = None, renew: bool = True,
                  condition: Condition | None = None, concern: Concern | None = None, timeout: Duration | None = None
                  ) -> Op[int]:
        """Adds to a 64-bit counter, or to the number at a JSON Pointer, and returns the sum. A missing one counts as 0.
        A sum beyond `min` or `max` is refused with status 409, and the error has the counter's `ttl`."""
        query = "&op=incr" + integer("by", by) + integer("min", min) + integer("max", max) + parameter("at", at)
        response = yield from self._write(
            "POST", key, query + ttl_parameters(ttl, renew), self._core.deadline(timeout), concern, condition)
        if response.status == 409 and (remaining := response.header(b"kvd-ttl")):
            error = RefusedError(409, response.reason)
            error.ttl = parse_duration(remaining)
            raise error
        return int(check(response).body)

    @operation
    def append(self, key: str, value: V, *, ttl: Duration | None = None, condition: Condition | None = None,
               concern: Concern | None = None, timeout: Duration | None = None) -> Op[Revision]:
        """Appends to a text or bytes value."""
        if self._codec.content_type == JSON_TYPE:
            raise TypeError('append needs a map of text or bytes. To extend a JSON array, use set_at with "/-".')
        return self._edit("POST", key, "&op=append", self._codec.encode(value), self._codec.content_type, ttl,
                          condition, concern, timeout)

    # JSON edits

    def _edit(self, method: str, key: str, query: str, body: bytes, label: str, ttl: Duration | None,
              condition: Condition | None, concern: Concern | None, timeout: Duration | None) -> Op[Revision]:
        return revision_of((yield from self._write(
            method, key, query + ttl_parameters(ttl), self._core.deadline(timeout), concern, condition, body,
            f"Content-Type: {label}\r\n")))

    @operation
    def get_at(self, key: str, at: str, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Op[Any]:
        """Returns the part of a JSON value at a JSON Pointer, or None."""
        response = yield from self._read(key, read, self._core.deadline(timeout), parameter("at", at))
        return None if response.status == 404 else json.loads(check(response).body)

    @operation
    def set_at(self, key: str, at: str, value: Any, *, ttl: Duration | None = None, condition: Condition | None = None,
               concern: Concern | None = None, timeout: Duration | None = None) -> Op[Revision]:
        """Sets the part of a JSON value at a JSON Pointer. A pointer that ends with "/-" appends to an array."""
        return self._edit("PUT", key, parameter("at", at), JSON.encode(value), JSON_TYPE, ttl, condition, concern,
                          timeout)

    @operation
    def delete_at(self, key: str, at: str, *, condition: Condition | None = None, concern: Concern | None = None,
                  timeout: Duration | None = None) -> Op[bool]:
        """Removes the part of a JSON value at a JSON Pointer, and returns whether it existed."""
        if not at:
            raise ValueError("The pointer is empty. To delete the key, use delete.")
        return _exists((yield from self._write(
            "DELETE", key, parameter("at", at), self._core.deadline(timeout), concern, condition)))

    @operation
    def merge(self, key: str, patch: Mapping[str, Any], *, ttl: Duration | None = None,
              condition: Condition | None = None, concern: Concern | None = None, timeout: Duration | None = None
              ) -> Op[Revision]:
        """Applies a JSON Merge Patch (RFC 7396)."""
        return self._edit("PATCH", key, "", JSON.encode(dict(patch)), "application/merge-patch+json", ttl, condition,
                          concern, timeout)

    @operation
    def patch(self, key: str, operations: Sequence[Mapping[str, Any]], *, ttl: Duration | None = None,
              condition: Condition | None = None, concern: Concern | None = None, timeout: Duration | None = None
              ) -> Op[Revision]:
        """Applies a JSON Patch (RFC 6902): all operations or none."""
        return self._edit("PATCH", key, "", JSON.encode([dict(each) for each in operations]),
                          "application/json-patch+json", ttl, condition, concern, timeout)

    # Settings

    def _settings(self, deadline: float) -> Op[Settings]:
        return self._parse_settings((yield from self._core.call(
            "GET", self._path, "&limit=1&order=hash", deadline, "list", has_timeout=False,
            expected=has_member("settings"))))

    def _parse_settings(self, response: Response) -> Settings:
        fields = json.loads(check(response).body)["settings"]
        self._note_mode(fields["mode"])
        return Settings(fields["mode"], parse_duration(fields["ttl"]) or None, fields["replicas"], fields["history"],
                        fields.get("evict"), fields.get("quota", 0), fields.get("sync", False),
                        fields.get("lease", False), fields.get("read", "local"), fields.get("cache-control"))

    @operation
    def settings(self, *, timeout: Duration | None = None) -> Op[Settings]:
        """Returns the map's settings."""
        return self._settings(self._core.deadline(timeout))

    @operation
    def configure(self, *, mode: Mode | None = None, ttl: Duration | None = None, replicas: int | None = None,
                  history: int = 0, evict: bool | None = None, quota: int = 0, sync: bool = False,
                  lease: bool = False, read: ReadLevel = "local", cache_control: str | None = None,
                  timeout: Duration | None = None) -> Op[Settings]:
        """Replaces all settings of the map. Without `mode`, an atomic map or a cache keeps its mode."""
        fields: dict[str, object] = {"replicas": replicas, "history": history}
        if mode is not None:
            fields["mode"] = mode
        if evict is not None or quota:
            fields.update(evict=evict, quota=quota)
        if sync:
            fields["sync"] = True
        if lease:
            fields["lease"] = True
        if read != "local":
            fields["read"] = read
        if cache_control is not None:
            fields["cache-control"] = cache_control
        if ttl is not None:
            fields["ttl"] = format_duration(ttl)
        return (yield from self._send_settings("PUT", fields, timeout))

    @operation
    def update_settings(self, /, *, timeout: Duration | None = None, **changes: Any) -> Op[Settings]:
        """Changes the settings that are given, as for `configure`, and keeps the others. None restores a default."""
        if changes.get("ttl") is not None:
            changes["ttl"] = format_duration(changes["ttl"])
        if "cache_control" in changes:
            changes["cache-control"] = changes.pop("cache_control")
        return (yield from self._send_settings("PATCH", changes, timeout))

    def _send_settings(self, method: str, fields: dict[str, object], timeout: Duration | None) -> Op[Settings]:
        return self._parse_settings((yield from self._core.call(
            method, self._path, "", self._core.deadline(timeout), "settings", body=dumps(fields).encode(),
            has_timeout=False, wait=2, expected=has_member("settings"))))


def _exists(response: Response) -> bool:
    return response.status != 404 and bool(check(response))
