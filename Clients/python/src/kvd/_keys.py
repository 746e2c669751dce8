"""Operations on single keys, and a map's settings."""

import contextlib
import json
import operator
from collections.abc import Callable, Mapping, Sequence
from time import monotonic
from typing import Any, Generic, TypeVar

from ._call import JOB_TIME, Call, Kind, check
from ._cluster import CURRENT_VERSION, TIMED_RESULTS_VERSION
from ._codec import JSON, JSON_TYPE, TEXT_STARTS, TEXT_TYPE, Codec, decode, dumps
from ._core import Core
from ._effects import Op, Runtime
from ._errors import KVError, RefusedError, UnknownOutcomeError
from ._http import Response, has_member
from ._methods import operation
from ._recent import DELETED, parse_version
from ._types import (
    Concern, Condition, Duration, Entry, Mode, ReadLevel, Revision, Settings, check_name, concern_parameter,
    condition_field, format_duration, is_plain_key, parameter, parse_duration, quote_key, ttl_parameters)

T = TypeVar("T")
V = TypeVar("V")

# Seconds after which a write suggests that workers check the map's writes.
SLOW_WRITE = 0.1
MAX_KNOWN_MAPS = 4096

_LOCAL_READ = Kind("read", is_grouped=True)
_CONSISTENT_READ = Kind("consistent read", is_grouped=True)
_WRITE = Kind("write", is_write=True, is_grouped=True)
# Responses are in order, so writes that wait for the disk are pipelined only with each other.
_WRITES: dict[Concern | None, Kind] = {
    None: _WRITE, "majority": _WRITE, 1: _WRITE, "synced": Kind("synced write", is_write=True, is_grouped=True)}
_SLOW_WRITE = Kind("slow write", is_write=True)
_READ_SETTINGS = Kind("list", has_member("settings"), has_timeout=False)
_WRITE_SETTINGS = Kind("settings", has_member("settings"), is_write=True, has_timeout=False, wait=2)
_TEXT_HEADER = f"Content-Type: {TEXT_TYPE}\r\n"
_RETURN_PREVIOUS = "Prefer: return=representation\r\n"
# The constructor of a named tuple is a Python function.
_new_tuple = tuple.__new__


def write_kind(concern: Concern | None) -> Kind:
    return _WRITES.get(concern, _SLOW_WRITE)


def revision_of(response: Response) -> Revision:
    if response.version:
        return response.version
    if response.status >= 300 or not response.tag:
        check(response)
        raise UnknownOutcomeError("The write was applied, but its revision is unknown: the data has been restored.")
    return _new_tuple(Revision, parse_version(response.tag))


def integer(name: str, value: int | None) -> str:
    return "" if value is None else f"&{name}={operator.index(value):d}"


class KeyOperations(Generic[V]):
    def __init__(self, core: Core, runtime: Runtime, name: str, codec: Codec[V]) -> None:
        self.name = check_name(name)
        self._core = core
        self._runtime = runtime
        self._codec = codec
        self._path = "/v1/maps/" + name
        self._key_path = self._path + "/"
        self._is_json = codec.content_type == JSON_TYPE
        self._type_header = f"Content-Type: {codec.content_type}\r\n"

    def __repr__(self) -> str:
        return f"<kvd.{type(self).__name__} {self.name}>"

    def _call(self, kind: Kind, method: str, key: str, query: str, deadline: float, headers: str = "",
              body: bytes = b"") -> Call:
        """Returns a request for a key, addressed to its owner."""
        if isinstance(key, str) and is_plain_key(key):
            call = Call(kind, method, self._key_path + key, query, deadline, headers, body)
        else:
            call = Call(kind, method, self._key_path, query, deadline, headers, body, quote_key(key))
        if (ring := self._core.ring).partitions:
            call.partition, call.owner = ring.locate(self.name, key, kind is _LOCAL_READ)
        return call

    def _read(self, key: str, read: ReadLevel | None, deadline: float, query: str = "", headers: str = ""
              ) -> Op[Response]:
        core, kind = self._core, _LOCAL_READ
        if read:
            kind, query = kind if read == "local" else _CONSISTENT_READ, query + parameter("read", read)
        call = self._call(kind, "GET", key, query, deadline, headers)
        if written := core.writes.get(self.name, key):
            call.minimum = "&min-revision=%d-%d-%d" % written[:3]
        response = yield from core.call(call)
        if written and response.status == 400:
            call.minimum = ""
            if (response := (yield from core.call(call))).status != 400:
                # A new mode has moved the key to another partition.
                core.writes.forget(self.name, key)
        if call.partition >= 0 and response.tag:
            if (partition := int(response.tag.partition("-")[0])) != call.partition:
                core.ring.learn(self.name, key, partition)
        return response

    def _write_call(self, method: str, key: str, query: str, deadline: float, concern: Concern | None = None,
                    condition: Condition | None = None, body: bytes = b"", headers: str = "") -> Call:
        kind = _WRITE
        if condition is not None:
            headers += "%s: %s\r\n" % condition_field(condition)
        if concern is not None:
            kind, query = write_kind(concern), query + concern_parameter(concern)
        if self._core.modes.get(self.name) == "checked":
            kind = Kind(self._core.jobs.lane(self.name, "write"), is_write=True, wait=JOB_TIME)
        return self._call(kind, method, key, query, deadline, headers, body)

    def _write(self, key: str, call: Call, sending: Op[Response] | None = None) -> Op[Response]:
        """Sends a write, by default with a session key, and remembers its revision."""
        return self._write_for(lambda response: response, key, call, sending)

    def _write_for(self, result: Callable[[Response], T], key: str, call: Call, sending: Op[Response] | None = None
                   ) -> Op[T]:
        """Like `_write`, but converts the response, which saves the caller a generator of its own."""
        core = self._core
        count, began = core.writes.count, monotonic()
        if sending:
            response = yield from sending
        elif call.kind.wait == JOB_TIME:
            response = yield from core.write_with_key(call, core.ordinary_key())
        elif core.is_idempotent and core.monitor.is_ready and core.cluster.version >= TIMED_RESULTS_VERSION \
                and (reservation := (sessions := core.sessions).begin(call, self.name, 1, False)):
            # This is `Core.write` without its generator, since this is the hot path.
            try:
                response = yield from core.call(call)
            finally:
                sessions.end(reservation)
        else:
            response = yield from core.write(call, self.name)
        if response.status < 300 and response.tag:
            partition, epoch, offset = response.tag.split("-")
            version = response.version = _new_tuple(Revision, (int(partition), int(epoch), int(offset)))
            is_deletion = call.method == "DELETE" and "&at=" not in call.query
            core.writes.record(self.name, key, version + DELETED if is_deletion else version, count)
            if call.partition != version[0] and call.partition >= 0:
                core.ring.learn(self.name, key, version[0])
        now = core.ring.written_at = monotonic()
        # Writes that wait for workers must not be pipelined, or a slow check would delay those of other keys.
        if now - began > SLOW_WRITE and call.kind.is_grouped:
            yield from self._learn_mode(call.deadline)
        return result(response)

    def _replace(self, key: str, call: Call) -> Op[V | None]:
        """Sends a write that returns the previous value."""
        call.headers += _RETURN_PREVIOUS
        return self._value(key, (yield from self._write_for_value(key, call)))

    def _write_for_value(self, key: str, call: Call) -> Op[Response]:
        """Sends a write whose response contains a stored value."""
        headers = call.headers
        response = yield from self._write(key, call)
        if response.status == 413 and self._core.is_idempotent and response.is_from_node:
            # Nodes remember at most 4 KiB for an idempotency key, so a longer value is only returned without one.
            call.headers = headers
            response = yield from self._write(key, call, self._core.write_with_key(call, ""))
        return response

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

    def _put(self, key: str, value: V, query: str, deadline: float, concern: Concern | None,
             condition: Condition | None) -> Call:
        body = self._codec.encode(value)
        headers = _TEXT_HEADER if self._is_json and body[:1] in TEXT_STARTS else self._type_header
        if concern is None and condition is None and self._core.modes.get(self.name) != "checked":
            return self._call(_WRITE, "PUT", key, query, deadline, headers, body)
        return self._write_call("PUT", key, query, deadline, concern, condition, body, headers)

    def _change(self, method: str, key: str, query: str, timeout: Duration | None, concern: Concern | None,
                condition: Condition | None) -> Op[Response]:
        """Sends a write without a body."""
        return self._write(key, self._write_call(method, key, query, self._core.deadline(timeout), concern, condition))

    def _get(self, key: str, touch: Duration | None, read: ReadLevel | None, timeout: Duration | None) -> Op[Response]:
        if touch is None:
            return self._read(key, read, self._core.deadline(timeout))
        return self._read_and_touch(key, "&touch=" + format_duration(touch), self._core.deadline(timeout))

    def _read_and_touch(self, key: str, query: str, deadline: float) -> Op[Response]:
        # Nodes before 0.5.0 would keep a copy of the value for each idempotency key. It is retried without one too.
        is_old = yield from self._is_old(deadline)
        call = self._call(_WRITE, "GET", key, query, deadline)
        if is_old or not self._core.is_idempotent:
            return (yield from self._write(key, call, self._core.call(call)))
        return (yield from self._write_for_value(key, call))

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
        """Stores a value and returns its revision. With `renew=False` an existing key keeps its time to live.

        With `ttl=math.inf` the value never expires, even if the map has a default time to live.
        """
        query = "" if ttl is None and renew else ttl_parameters(ttl, renew)
        return self._write_for(
            revision_of, key, self._put(key, value, query, self._core.deadline(timeout), concern, condition))

    @operation
    def exchange(self, key: str, value: V, *, ttl: Duration | None = None, condition: Condition | None = None,
                 concern: Concern | None = None, timeout: Duration | None = None) -> Op[V | None]:
        """Stores a value and returns the previous one. If that exceeds 4 KiB, a lost response is not retried."""
        return self._replace(
            key, self._put(key, value, ttl_parameters(ttl), self._core.deadline(timeout), concern, condition))

    @operation
    def delete(self, key: str, *, condition: Condition | None = None, concern: Concern | None = None,
               timeout: Duration | None = None) -> Op[bool]:
        """Deletes the key and returns whether it existed."""
        return _exists((yield from self._change("DELETE", key, "", timeout, concern, condition)))

    @operation
    def take(self, key: str, *, condition: Condition | None = None, concern: Concern | None = None,
             timeout: Duration | None = None) -> Op[V | None]:
        """Deletes the key and returns its value to only one caller. Above 4 KiB, a lost response is not retried."""
        return self._replace(
            key, self._write_call("DELETE", key, "", self._core.deadline(timeout), concern, condition))

    @operation
    def touch(self, key: str, ttl: Duration, *, condition: Condition | None = None, concern: Concern | None = None,
              timeout: Duration | None = None) -> Op[bool]:
        """Sets the key's time to live and returns whether it exists."""
        query = "&op=touch&ttl=" + format_duration(ttl)
        return _exists((yield from self._change("POST", key, query, timeout, concern, condition)))

    @operation
    def increment(self, key: str, by: int = 1, *, at: str | None = None, min: int | None = None,
                  max: int | None = None, ttl: Duration | None = None, renew: bool = True,
                  condition: Condition | None = None, concern: Concern | None = None, timeout: Duration | None = None
                  ) -> Op[int]:
        """Adds to a 64-bit counter, or to the number at a JSON Pointer, and returns the sum. A missing one counts as 0.
        A sum beyond `min` or `max` is refused with status 409, and the error has the counter's `ttl`."""
        query = "&op=incr" + integer("by", by) + integer("min", min) + integer("max", max) + parameter("at", at)
        response = yield from self._change("POST", key, query + ttl_parameters(ttl, renew), timeout, concern, condition)
        if response.status == 409 and (remaining := response.header(b"kvd-ttl")):
            error = RefusedError(409, response.reason, response.code)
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
        call = self._write_call(method, key, query + ttl_parameters(ttl), self._core.deadline(timeout), concern,
                                condition, body, f"Content-Type: {label}\r\n")
        return self._write_for(revision_of, key, call)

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
        return _exists((yield from self._change("DELETE", key, parameter("at", at), timeout, concern, condition)))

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
            Call(_READ_SETTINGS, "GET", self._path, "&limit=1&order=hash", deadline))))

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
        deadline = self._core.deadline(timeout)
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
        if mode is None and (yield from self._is_old(deadline)):
            # Those nodes would reset the mode, which hides the map's keys.
            if (mode := (yield from self._settings(deadline)).mode) in ("atomic", "cache"):
                fields["mode"] = mode
        return (yield from self._send_settings("PUT", fields, deadline))

    def _is_old(self, deadline: float) -> Op[bool]:
        """Returns whether some nodes are older than 0.5.0."""
        if not self._core.monitor.is_ready:
            yield from self._core.connect(deadline)
        return self._core.cluster.version < CURRENT_VERSION

    @operation
    def update_settings(self, /, *, timeout: Duration | None = None, **changes: Any) -> Op[Settings]:
        """Changes the settings that are given, as for `configure`, and keeps the others. None restores a default."""
        if changes.get("ttl") is not None:
            changes["ttl"] = format_duration(changes["ttl"])
        if "cache_control" in changes:
            changes["cache-control"] = changes.pop("cache_control")
        return (yield from self._send_settings("PATCH", changes, self._core.deadline(timeout)))

    def _send_settings(self, method: str, fields: dict[str, object], deadline: float) -> Op[Settings]:
        call = Call(_WRITE_SETTINGS, method, self._path, "", deadline, self._core.ordinary_key(),
                    body=dumps(fields).encode())
        return self._parse_settings((yield from self._core.call(call)))


def _exists(response: Response) -> bool:
    return response.status != 404 and bool(check(response))
