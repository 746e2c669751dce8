"""Atomic batches."""

import dataclasses
import json
import operator
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any, Generic, TypeVar, cast

from ._call import Call, check
from ._codec import content_type, decode, dumps, embed_any, stored_bytes
from ._effects import Op
from ._errors import DecodeError
from ._http import is_batch
from ._keys import KeyOperations, write_kind
from ._methods import operation
from ._recent import DELETED, parse_version
from ._types import (
    Concern, Condition, Duration, Entry, Revision, check_key, concern_parameter, condition_field, format_ttl,
    ttl_member)

V = TypeVar("V")


@dataclass(frozen=True)
class Get:
    """Reads a key in an atomic batch. The result is an `Entry` without `ttl`, or None.

    Its revision is None if the batch itself wrote the value, and replaces it later.
    """

    key: str
    _: KW_ONLY
    condition: Condition | None = None


@dataclass(frozen=True)
class Set(Generic[V]):
    """Stores a value in an atomic batch. The result is its revision, or None if the batch writes the key again."""

    key: str
    value: V
    _: KW_ONLY
    ttl: Duration | None = None
    condition: Condition | None = None


@dataclass(frozen=True)
class Delete:
    """Deletes a key in an atomic batch. The result is whether it existed."""

    key: str
    _: KW_ONLY
    condition: Condition | None = None


@dataclass(frozen=True)
class Increment:
    """Adds to a counter in an atomic batch. The result is the sum."""

    key: str
    by: int = 1
    _: KW_ONLY
    min: int | None = None
    max: int | None = None
    ttl: Duration | None = None
    condition: Condition | None = None


class _UndecodableEntry(Entry[Any]):
    """Raises its error on access, since the writes of its batch have been applied."""

    _error: DecodeError

    def __init__(self, error: DecodeError, revision: Revision) -> None:
        vars(self).update(_error=error, revision=revision, ttl=None)

    def __getattr__(self, name: str) -> Any:
        raise self._error if name == "value" else AttributeError(name)

    def __repr__(self) -> str:
        return f"<kvd.Entry {self.revision} that cannot be decoded>"


class AtomicOperations(KeyOperations[V]):
    @operation
    def batch(self, operations: Sequence[Get | Set[V] | Delete | Increment], *, concern: Concern | None = None,
              timeout: Duration | None = None) -> Op[list[Any]]:
        """Applies all operations or none, and returns their results. The map must have the mode `atomic`."""
        core, operations = self._core, list(operations)
        if not operations:
            return []
        is_write = not all(isinstance(each, Get) for each in operations)
        body = ("[" + ",".join(map(self._format, operations)) + "]").encode()
        count = core.writes.count
        kind = dataclasses.replace(write_kind(concern), expected=is_batch, is_write=is_write)
        call = Call(kind, "POST", "/v1/batch", "&atomic=true" + concern_parameter(concern), core.deadline(timeout),
                    body=body)
        if core.ring.partitions:
            _, call.owner = core.ring.locate(self.name, operations[0].key, False)
        response = yield from core.write(call, self.name) if is_write else core.call(call)
        if response.status == 413 and is_write and core.is_idempotent and response.is_from_node:
            # Nodes remember at most 4 KiB of results for an idempotency key, and return more only without one.
            response = yield from core.write_with_key(dataclasses.replace(call, headers=""), "")
        pairs = list(zip(operations, json.loads(check(response).body)))
        written = {each.key: parse_version(result["etag"]) + DELETED * isinstance(each, Delete)
                   for each, result in pairs if "etag" in result and not isinstance(each, Get)}
        core.writes.record_many(self.name, written, written.values(), count)
        return [self._result(each, result, is_write) for each, result in pairs]

    def _format(self, each: Get | Set[V] | Delete | Increment) -> str:
        fields: dict[str, object] = {"map": self.name, "key": check_key(each.key)}
        if each.condition is not None:
            fields.update([condition_field(each.condition)])
        if isinstance(each, (Set, Increment)) and each.ttl is not None:
            fields["ttl"] = ttl_member(format_ttl(each.ttl))
        if isinstance(each, Set):
            data = self._codec.encode(each.value)
            value = embed_any(content_type(self._codec, data), data)
            return f'{dumps(fields)[:-1]},"op":"put","value":{value}}}'
        if isinstance(each, Increment):
            numbers = {"by": each.by, "min": each.min, "max": each.max}
            fields.update((name, operator.index(number)) for name, number in numbers.items() if number is not None)
        fields["op"] = "incr" if isinstance(each, Increment) else "get" if isinstance(each, Get) else "delete"
        return dumps(fields)

    def _result(self, each: Get | Set[V] | Delete | Increment, result: dict[str, Any], has_writes: bool) -> Any:
        if isinstance(each, Delete):
            return result["status"] != 404
        if isinstance(each, Increment):
            return int(result["value"])
        if result["status"] == 404:
            return None
        revision = cast(Revision, Revision.parse(result["etag"]) if "etag" in result else None)
        if not isinstance(each, Get):
            return revision
        try:
            return Entry(decode(self._codec, stored_bytes(result), each.key), revision)
        except DecodeError as error:
            if not has_writes:
                raise
            return _UndecodableEntry(error, revision)
