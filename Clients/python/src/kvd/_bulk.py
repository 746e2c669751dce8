"""Operations on many keys: bulk reads and writes, atomic batches and listings."""

import json
import operator
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from time import monotonic
from typing import Any, Generic, TypeVar, cast

from ._codec import TEXT, content_type, decode, dumps, embed, embed_base64, quote_json, stored_bytes
from ._core import FIRST_ATTEMPT, RETRYABLE, backoff, check, is_before
from ._effects import Emit, Items, Op, iteration, operation
from ._errors import KVError, PartialError, UnavailableError, UnknownOutcomeError, refusal
from ._keys import JOB_TIME, KeyOperations
from ._types import (
    Concern, Condition, Duration, Entry, Order, ReadLevel, Revision, check_key, condition_field, format_duration,
    parameter, ttl_parameters)

V = TypeVar("V")
Result = dict[str, Any]

# A batch with an idempotency key may have 256 writes in one partition, and an atomic map has only one.
MAX_WRITES = 256
MAX_READS = 1000
# Half of `limits.batchBody`.
MAX_BATCH_BYTES = 512 << 10
# Longer values are written with a request of their own.
MAX_BATCHED_VALUE = 64 << 10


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


def _key_list(keys: Iterable[str]) -> list[str]:
    if isinstance(keys, (str, bytes)):
        raise TypeError("Expected a collection of keys, not a single key.")
    keys = list(keys)
    if not all(keys) or not set(map(type, keys)) <= {str}:
        for key in keys:
            check_key(key)
    return keys


def _batches(operations: list[str], limit: int, start: int = 0) -> Iterator[tuple[int, int, bytes]]:
    """Splits operations into request bodies, and yields each with its range."""
    for index in range(0, len(operations), limit):
        some = operations[index:index + limit]
        body = ("[" + ",".join(some) + "]").encode()
        if len(body) > MAX_BATCH_BYTES and len(some) > 1:
            yield from _batches(some, (len(some) + 1) // 2, start + index)
        else:
            yield start + index, start + index + len(some), body


def _error(result: Result) -> KVError:
    status, reason = result["status"], result.get("detail", "")
    if status == 504:
        return UnknownOutcomeError(reason)
    return UnavailableError(reason) if status in RETRYABLE else refusal(status, reason)


class BulkOperations(KeyOperations[V]):
    def _execute(self, body: bytes, query: str, deadline: float, is_write: bool) -> Op[list[Result]]:
        """Sends a batch until no operation has a retryable status, or until the deadline. A write whose outcome is
        unknown has status 504."""
        core = self._core
        headers = core.idempotency_key() if is_write else ""
        wait = JOB_TIME if is_write and core.is_checked.get(self.name) else FIRST_ATTEMPT
        lane = f"batch {self.name} {is_write} {query}"
        results: list[Result] = []
        for attempt in range(1, 1 << 30):
            try:
                response, may_be_applied = yield from core.attempts(
                    "POST", "/v1/batch", query, deadline, lane, headers, body, is_write=is_write, wait=wait)
                latest: list[Result] = json.loads(check(response).body.decode())
            except KVError as error:
                if not results:
                    raise
                latest, may_be_applied = results, isinstance(error, UnknownOutcomeError)
                deadline = 0
            # Only results with an error have this member.
            if not results and b'"detail"' not in response.body:
                return latest
            results = [_combine(old, new, may_be_applied) for old, new in zip(results or latest, latest)]
            pause = backoff(attempt)
            if monotonic() + pause.seconds >= deadline or not any(each["status"] in RETRYABLE for each in results):
                break
            wait *= 2
            yield pause
        return results

    def _fetch(self, keys: list[str], read: ReadLevel | None, deadline: float) -> Op[list[Result]]:
        start = f'{{"op":"get","map":"{self.name}","key":'
        results: list[Result] = []
        for _, _, body in _batches([f"{start}{key}}}" for key in map(quote_json, keys)], MAX_READS):
            results += yield from self._execute(body, parameter("read", read), deadline, False)
        return results

    def _catch_up(self, keys: list[str], results: list[Result], deadline: float) -> Op[None]:
        """Reads those keys again whose result may predate the client's last write. Batches have no `min-revision`."""
        writes, salt = self._core.writes, self._salt
        behind = []
        for index, written in enumerate(writes.get_many(keys, salt)):
            if written and written != (tag := results[index].get("etag")):
                if is_before(tag, written) if tag else results[index]["status"] == 404 and written[-1] != "!":
                    behind.append((index, written))
        if behind:
            latest = yield from self._fetch([keys[index] for index, _ in behind], "linearizable", deadline)
            for (index, written), result in zip(behind, latest):
                results[index] = result
                if result["status"] == 404:
                    writes.record([(hash(keys[index]) ^ salt, written + "!")], -1)

    @operation
    def get_many(self, keys: Iterable[str], *, read: ReadLevel | None = None, timeout: Duration | None = None
                 ) -> Op[dict[str, V]]:
        """Returns the values of those keys that exist. The keys are not read atomically."""
        keys, deadline, codec = _key_list(keys), self._core.deadline(timeout), self._codec
        results = yield from self._fetch(keys, read, deadline)
        if read != "linearizable":
            yield from self._catch_up(keys, results, deadline)
        values: dict[str, V] = {}
        is_text = cast(object, codec) is TEXT
        for key, result in zip(keys, results):
            status = result["status"]
            if status == 200:
                is_plain = is_text and "base64" not in result
                values[key] = result["value"] if is_plain else decode(codec, stored_bytes(result), key)
            elif status == 413:
                response = yield from self._read(key, read, deadline)
                if response.status != 404:
                    values[key] = decode(codec, check(response).body, key)
            elif status != 404:
                raise UnavailableError(result["detail"]) if status in RETRYABLE else _error(result)
        return values

    def _write_many(self, keys: list[str], operations: list[str], concern: Concern | None, deadline: float,
                    errors: dict[str, KVError]) -> Op[int]:
        """Adds the keys that fail to `errors`, and returns how many were changed."""
        count, salt = 0, self._salt
        for start, end, body in list(_batches(operations, MAX_WRITES)):
            version = self._core.writes.version
            try:
                results = yield from self._execute(body, parameter("w", concern), deadline, True)
            except KVError as error:
                errors.update(dict.fromkeys(keys[start:end], error))
                continue
            written = [(hash(key) ^ salt, result["etag"] + "!" if result["status"] == 204 else result["etag"])
                       for key, result in zip(keys[start:end], results) if result["status"] < 300]
            self._core.writes.record(written, version)
            count += len(written)
            if len(written) < len(results):
                errors.update((key, _error(result)) for key, result in zip(keys[start:end], results)
                              if result["status"] >= 300 and result["status"] != 404)
        return count

    def _value_member(self, data: bytes) -> str:
        return embed(self._codec, data) or embed_base64(data) + ',"base64":true'

    @operation
    def set_many(self, values: Mapping[str, V], *, ttl: Duration | None = None, concern: Concern | None = None,
                 timeout: Duration | None = None) -> Op[None]:
        """Stores many values, not atomically. Raises `PartialError` unless all succeed, or all fail alike."""
        keys, deadline, codec = _key_list(values), self._core.deadline(timeout), self._codec
        total = len(keys)
        start = f'{{"op":"put","map":"{self.name}",' + ("" if ttl is None else f'"ttl":"{format_duration(ttl)}",')
        items: list[Any] = list(values.values())
        large: dict[str, bytes] = {}
        members: Iterable[str]
        if cast(object, codec) is TEXT and set(map(type, items)) == {str} \
                and max(map(len, items)) <= MAX_BATCHED_VALUE:
            members = map(quote_json, items)
        else:
            encoded = dict(zip(keys, map(codec.encode, items)))
            large = {key: data for key, data in encoded.items() if len(data) > MAX_BATCHED_VALUE}
            keys = [key for key in keys if key not in large]
            members = [self._value_member(encoded[key]) for key in keys]
        operations = [f'{start}"key":{key},"value":{value}}}' for key, value in zip(map(quote_json, keys), members)]
        errors: dict[str, KVError] = {}
        yield from self._write_many(keys, operations, concern, deadline, errors)
        for key, data in large.items():
            try:
                check((yield from self._write("PUT", key, ttl_parameters(ttl), deadline, concern, None, data,
                                              f"Content-Type: {content_type(codec, data)}\r\n")))
            except KVError as error:
                errors[key] = error
        _raise(errors, total)

    @operation
    def delete_many(self, keys: Iterable[str], *, concern: Concern | None = None, timeout: Duration | None = None
                    ) -> Op[int]:
        """Deletes many keys, not atomically, and returns how many existed. Errors are as for `set_many`."""
        keys = list(dict.fromkeys(_key_list(keys)))
        operations = [f'{{"op":"delete","map":"{self.name}","key":{quote_json(key)}}}' for key in keys]
        errors: dict[str, KVError] = {}
        count = yield from self._write_many(keys, operations, concern, self._core.deadline(timeout), errors)
        _raise(errors, len(keys))
        return count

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
        response, _ = yield from core.attempts(
            "POST", "/v1/batch", "&atomic=true" + parameter("w", concern), core.deadline(timeout),
            f"atomic {self.name} {concern}", core.idempotency_key() if is_write else "", body, is_write=is_write,
            is_grouped=concern is None)
        pairs = list(zip(operations, json.loads(check(response).body)))
        core.writes.record([(hash(each.key) ^ self._salt, result["etag"] + "!" * isinstance(each, Delete))
                            for each, result in pairs if "etag" in result and not isinstance(each, Get)], version)
        return [self._result(each, result) for each, result in pairs]

    def _format(self, each: Get | Set[V] | Delete | Increment) -> str:
        fields: dict[str, object] = {"map": self.name, "key": check_key(each.key)}
        if each.condition is not None:
            fields.update([condition_field(each.condition)])
        if isinstance(each, (Set, Increment)) and each.ttl is not None:
            fields["ttl"] = format_duration(each.ttl)
        if isinstance(each, Set):
            return f'{dumps(fields)[:-1]},"op":"put","value":{self._value_member(self._codec.encode(each.value))}}}'
        if isinstance(each, Increment):
            numbers = {"by": each.by, "min": each.min, "max": each.max}
            fields.update((name, operator.index(number)) for name, number in numbers.items() if number is not None)
        fields["op"] = "incr" if isinstance(each, Increment) else "get" if isinstance(each, Get) else "delete"
        return dumps(fields)

    def _result(self, each: Get | Set[V] | Delete | Increment, result: Result) -> Any:
        if isinstance(each, Delete):
            return result["status"] != 404
        if isinstance(each, Increment):
            return int(result["value"])
        if result["status"] == 404:
            return None
        if result["status"] >= 300:
            raise _error(result)
        revision = Revision.parse(result["etag"])
        return Entry(decode(self._codec, stored_bytes(result), each.key), revision) if isinstance(each, Get) \
            else revision

    # Listings

    def _page(self, query: str, after: str | None, limit: int | None, timeout: Duration | None) -> Op[Result]:
        query += parameter("after", after) + parameter("limit", min(1000, limit or 1000))
        response = yield from self._core.call("GET", self._path, query, self._core.deadline(timeout), "list",
                                              has_timeout=False, wait=2)
        page: Result = json.loads(check(response).body)
        return page

    def _list(self, prefix: str, order: Order | None, limit: int | None, timeout: Duration | None, has_values: bool
              ) -> Items[Any]:
        query = parameter("prefix", prefix or None) + parameter("order", order) + f"&values={dumps(has_values)}"
        after = None
        while limit is None or limit > 0:
            page = yield from self._page(query, after, limit, timeout)
            for item in page["keys"][:limit]:
                key = item if isinstance(item, str) else item["key"]
                if not has_values:
                    yield Emit(key)
                elif item["value"] is not None:
                    yield Emit((key, decode(self._codec, stored_bytes(item), key)))
                else:
                    # Listings omit large values.
                    response = yield from self._read(key, None, self._core.deadline(timeout))
                    if response.status == 404:
                        continue
                    yield Emit((key, decode(self._codec, check(response).body, key)))
                limit = limit and limit - 1
            if (after := page["next"]) is None:
                break

    @iteration
    def keys(self, prefix: str = "", *, order: Order | None = None, limit: int | None = None,
             timeout: Duration | None = None) -> Items[str]:
        """Iterates over the keys. `timeout` applies to each page."""
        return self._list(prefix, order, limit, timeout, False)

    @iteration
    def items(self, prefix: str = "", *, order: Order | None = None, limit: int | None = None,
              timeout: Duration | None = None) -> Items[tuple[str, V]]:
        """Iterates over the keys with their values. `timeout` applies to each page."""
        return self._list(prefix, order, limit, timeout, True)


def _combine(old: Result, new: Result, may_be_applied: bool) -> Result:
    """Returns what two attempts say about an operation. Nodes do not remember failures with these statuses."""
    if old["status"] not in RETRYABLE and old["status"] < 500:
        return old
    if (new["status"] >= 500 or new["status"] == 429) and (may_be_applied or old["status"] == 504):
        return {"status": 504, "detail": f"The write may have been applied. {new.get('detail', '')}"}
    return new


def _raise(errors: dict[str, KVError], total: int) -> None:
    if len(errors) == total and len({(type(error), getattr(error, "status", 0)) for error in errors.values()}) == 1:
        raise next(iter(errors.values()))
    if errors:
        raise PartialError(errors)
