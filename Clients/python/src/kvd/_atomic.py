"""Atomic batches."""

import json
import operator
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any, Generic, TypeVar

from ._codec import decode, dumps, embed_any, stored_bytes
from ._core import check
from ._effects import Op, operation
from ._errors import refusal
from ._http import is_batch
from ._keys import KeyOperations
from ._types import (
    Concern, Condition, Duration, Entry, Revision, check_key, concern_parameter, condition_field, format_duration)

V = TypeVar("V")


@dataclass(frozen=True)
class Get:
    """Reads a key in an atomic batch. The result is an `Entry` without `ttl`, or None."""

    key: str
    _: KW_ONLY
    condition: Condition | None = None


@dataclass(frozen=True)
class Set(Generic[V]):
    """Stores a value in an atomic batch. The result is its revision."""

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
        version = core.writes.version
        deadline = core.deadline(timeout)
        call = core.call(
            "POST", "/v1/batch", "&atomic=true" + concern_parameter(concern), deadline,
            f"atomic {self.name} {concern}", core.idempotency_key() if is_write else "", body, is_read=not is_write,
            is_grouped=concern is None, expected=is_batch)
        response = yield from self._in_window(None, 1, deadline, call) if is_write else call
        pairs = list(zip(operations, json.loads(check(response).body)))
        written = {each.key: result["etag"] + "!" * isinstance(each, Delete)
                   for each, result in pairs if "etag" in result and not isinstance(each, Get)}
        core.writes.record_many(self.name, written, written.values(), version)
        return [self._result(each, result) for each, result in pairs]

    def _format(self, each: Get | Set[V] | Delete | Increment) -> str:
        fields: dict[str, object] = {"map": self.name, "key": check_key(each.key)}
        if each.condition is not None:
            fields.update([condition_field(each.condition)])
        if isinstance(each, (Set, Increment)) and each.ttl is not None:
            fields["ttl"] = format_duration(each.ttl)
        if isinstance(each, Set):
            value = embed_any(self._codec, self._codec.encode(each.value))
            return f'{dumps(fields)[:-1]},"op":"put","value":{value}}}'
        if isinstance(each, Increment):
            numbers = {"by": each.by, "min": each.min, "max": each.max}
            fields.update((name, operator.index(number)) for name, number in numbers.items() if number is not None)
        fields["op"] = "incr" if isinstance(each, Increment) else "get" if isinstance(each, Get) else "delete"
        return dumps(fields)

    def _result(self, each: Get | Set[V] | Delete | Increment, result: dict[str, Any]) -> Any:
        if isinstance(each, Delete):
            return result["status"] != 404
        if isinstance(each, Increment):
            return int(result["value"])
        if result["status"] == 404:
            return None
        if result["status"] >= 300:
            raise refusal(result["status"], result["detail"])
        revision = Revision.parse(result["etag"])
        return Entry(decode(self._codec, stored_bytes(result), each.key), revision) if isinstance(each, Get) \
            else revision
