"""Reads and writes of many keys at once."""

import contextlib
import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from time import monotonic
from typing import TypeVar

from ._batch import NO_VERSION, Batch, Results
from ._call import JOB_TIME, RETRYABLE, Call, Kind, check
from ._cluster import TIMED_RESULTS_VERSION
from ._codec import JSON_TYPE, TEXT_STARTS, TEXT_TYPE, content_type, decode, encode_all
from ._effects import Op, backoff
from ._errors import KVError, PartialError, UnavailableError, UnknownOutcomeError
from ._http import BINARY_BATCH, Response, is_batch, is_binary_batch
from ._keys import KeyOperations
from ._methods import operation
from ._recent import DELETED, is_before
from ._types import Concern, Duration, ReadLevel, check_key, concern_parameter, format_ttl, parameter, ttl_parameters

V = TypeVar("V")

# A batch with an ordinary idempotency key may have 256 writes in one partition, and an atomic map has only one.
MAX_WRITES = 256
MAX_READS = 1000
# Longer values are written with a request of their own.
MAX_BATCHED_VALUE = 64 << 10
_WRITTEN = frozenset((200, 201, 204))


def _is_any_batch(response: Response) -> bool:
    return is_binary_batch(response) or is_batch(response)


_READ = Kind("batch read", _is_any_batch)
_WRITE = Kind("batch write", _is_any_batch, is_write=True)


def _key_list(keys: Iterable[str]) -> list[str]:
    if isinstance(keys, (str, bytes)):
        raise TypeError("Expected a collection of keys, not a single key.")
    keys = list(keys)
    if not all(keys) or not set(map(type, keys)) <= {str}:
        for key in keys:
            check_key(key)
    # An error for a lone surrogate must not come after some keys have been written.
    "".join(keys).encode()
    return keys


class BulkOperations(KeyOperations[V]):
    def _exchange(self, batch: Batch, call: Call, is_binary: bool) -> Op[tuple[Results, bool]]:
        """Returns the results, and whether an earlier attempt may have been applied."""
        if is_binary:
            response = yield from self._core.call(Call(
                call.kind, "POST", call.path, call.query + batch.query(), call.deadline,
                f"{call.headers}Content-Type: {BINARY_BATCH}\r\n", call.body, is_repeatable=call.is_repeatable))
            if response.status != 400 or not response.is_from_old_node:
                return Results.decode(check(response).body, len(batch.keys), True), response.is_repeated
            # A load balancer has chosen an older node.
            self._core.cluster.version = TIMED_RESULTS_VERSION
            if response.is_repeated:
                raise UnknownOutcomeError(f"An earlier attempt may have been applied. {response.reason}")
            call = dataclasses.replace(call, body=batch.encode(False))
        response = check((yield from self._core.call(call)))
        return Results.decode(response.body, len(batch.keys), False), response.is_repeated

    def _execute(self, batch: Batch, call: Call, is_binary: bool) -> Op[Results]:
        """Sends a batch until no operation has a retryable status, or until the deadline. A write whose outcome is
        unknown has status 504."""
        results, is_repeated = yield from self._exchange(batch, call, is_binary)
        if is_repeated:
            results = Results.of([each.after(each, True) for each in results.rows()])
        attempt = 0
        while not RETRYABLE.isdisjoint(results.statuses):
            rows = results.rows()
            # Without an idempotency key, only the writes that were not applied can be repeated.
            indexes = [index for index, each in enumerate(rows) if call.is_repeatable or each.status in (429, 503)]
            attempt += 1
            pause = backoff(attempt)
            if not indexes or monotonic() + pause.seconds + 0.05 >= call.deadline:
                break
            self._core.monitor.suspect(self._core.cluster.current)
            yield pause
            self._core.retries += 1
            part = batch.select(indexes)
            call.kind = dataclasses.replace(call.kind, wait=min(call.kind.wait * 2, 60))
            call.body = part.encode(is_binary)
            try:
                results, is_repeated = yield from self._exchange(part, call, is_binary)
            except KVError as error:
                for index in indexes:
                    rows[index] = rows[index].after(rows[index], isinstance(error, UnknownOutcomeError))
                return Results.of(rows)
            for index, each in zip(indexes, results.rows()):
                rows[index] = each.after(rows[index], is_repeated)
            results = Results.of(rows)
        return results

    # Reading

    def _read_batches(self, keys: list[str], read: ReadLevel | None, deadline: float
                      ) -> Op[list[tuple[list[str], Results]]]:
        is_binary, parts = not (yield from self._is_old(deadline)), []
        for batch, body in Batch(self.name, "get", keys).split(MAX_READS, is_binary):
            call = Call(_READ, "POST", "/v1/batch", parameter("read", read), deadline, "", body)
            parts.append((batch.keys, (yield from self._execute(batch, call, is_binary))))
        return parts

    def _behind(self, keys: list[str], results: Results) -> list[str]:
        """Returns the keys whose result may predate the client's last write."""
        writes = self._core.writes.get_many(self.name, keys)
        if writes == results.versions or not any(writes):
            return []
        return [key for key, written, found in zip(keys, writes, results.versions) if written and written != found
                and (len(written) == 3 if found == NO_VERSION else is_before(found, written))]

    def _decode_all(self, keys: list[str], bodies: Sequence[bytes]) -> list[V]:
        with contextlib.suppress(Exception):
            return list(map(self._codec.decode, bodies))
        # This error names the key.
        return [decode(self._codec, body, key) for key, body in zip(keys, bodies)]

    def _read_many(self, keys: list[str], read: ReadLevel | None, deadline: float, values: dict[str, V]) -> Op[None]:
        codec, writes = self._codec, self._core.writes
        for some, results in (yield from self._read_batches(keys, read, deadline)):
            behind = set() if read == "linearizable" else set(self._behind(some, results))
            if not behind and results.statuses.count(200) == len(some):
                values.update(zip(some, self._decode_all(some, results.bodies)))
                continue
            for index, (key, status, body) in enumerate(zip(some, results.statuses, results.bodies)):
                if status == 200 and key not in behind:
                    values[key] = decode(codec, body, key)
                elif status == 413:
                    behind.discard(key)
                    response = yield from self._read(key, read, deadline)
                    if response.status != 404:
                        values[key] = decode(codec, check(response).body, key)
                elif status not in (200, 404):
                    error = results.rows()[index].error()
                    raise UnavailableError(str(error)) if status == 504 else error
            if behind:
                # Batches have no `min-revision`.
                before = {key: writes.get(self.name, key) for key in behind}
                yield from self._read_many(list(behind), "linearizable", deadline, values)
                gone = {key: written[:3] + DELETED for key, written in before.items() if written and key not in values}
                writes.record_many(self.name, gone, gone.values(), -1)

    @operation
    def get_many(self, keys: Iterable[str], *, read: ReadLevel | None = None, timeout: Duration | None = None
                 ) -> Op[dict[str, V]]:
        """Returns the values of those keys that exist. The keys are not read atomically."""
        values: dict[str, V] = {}
        keys, deadline = _key_list(keys), self._core.deadline(timeout)
        if keys:
            yield from self._read_many(keys, read, deadline, values)
        return values

    # Writing

    def _write_batch(self, batch: Batch, body: bytes, query: str, deadline: float, is_binary: bool) -> Op[Results]:
        core, call = self._core, Call(_WRITE, "POST", "/v1/batch", query, deadline, "", body)
        if core.modes.get(self.name) != "checked":
            return core.write_batch(call, self.name, len(batch.keys),
                                    lambda call: self._execute(batch, call, is_binary))
        call.kind = Kind(core.jobs.lane(self.name, "write"), _is_any_batch, is_write=True, wait=JOB_TIME)
        call.headers = core.ordinary_key()
        call.is_repeatable = core.is_idempotent
        return self._execute(batch, call, is_binary)

    def _write_many(self, whole: Batch, concern: Concern | None, deadline: float, errors: dict[str, KVError]
                    ) -> Op[int]:
        """Adds the keys that fail to `errors`, and returns how many were changed."""
        changed, writes = 0, self._core.writes
        if not whole.keys:
            return 0
        is_binary = not (yield from self._is_old(deadline))
        for batch, body in whole.split(MAX_WRITES, is_binary):
            keys, count = batch.keys, writes.count
            try:
                results = yield from self._write_batch(batch, body, concern_parameter(concern), deadline, is_binary)
            except KVError as error:
                errors.update(dict.fromkeys(keys, error))
                continue
            versions = results.versions
            # Results that are replayed after a snapshot was restored may lack their revision.
            if _WRITTEN.issuperset(results.statuses) and NO_VERSION not in versions:
                changed += len(keys)
            else:
                pairs = list(zip(keys, results.rows()))
                errors.update((key, each.error()) for key, each in pairs if each.status >= 300 and each.status != 404)
                changed += sum(status < 300 for status in results.statuses)
                keys = [key for key, each in pairs if each.version != NO_VERSION]
                versions = [version for version in versions if version != NO_VERSION]
            writes.record_many(
                self.name, keys, [each + DELETED for each in versions] if batch.op == "delete" else versions, count)
        return changed

    def _put_batches(self, keys: list[str], values: list[bytes], ttl: Duration | None) -> list[Batch]:
        """Returns a batch for each content type."""
        codec = self._codec
        whole = Batch(self.name, "put", keys, values, codec.content_type, None if ttl is None else format_ttl(ttl))
        if codec.content_type != JSON_TYPE or not any(value[:1] in TEXT_STARTS for value in values):
            return [whole]
        labels = [content_type(codec, value) for value in values]
        return [dataclasses.replace(whole.select([index for index, each in enumerate(labels) if each == label]),
                                    content_type=label) for label in (JSON_TYPE, TEXT_TYPE)]

    @operation
    def set_many(self, values: Mapping[str, V], *, ttl: Duration | None = None, concern: Concern | None = None,
                 timeout: Duration | None = None) -> Op[None]:
        """Stores many values, not atomically. Raises `PartialError` unless all succeed, or all fail alike."""
        keys, deadline, codec = _key_list(values), self._core.deadline(timeout), self._codec
        encoded = encode_all(codec, values.values())
        large: dict[str, bytes] = {}
        if keys and max(map(len, encoded)) > MAX_BATCHED_VALUE:
            large = {key: data for key, data in zip(keys, encoded) if len(data) > MAX_BATCHED_VALUE}
            encoded = [data for data in encoded if len(data) <= MAX_BATCHED_VALUE]
            keys = [key for key in keys if key not in large]
        errors: dict[str, KVError] = {}
        for batch in self._put_batches(keys, encoded, ttl):
            yield from self._write_many(batch, concern, deadline, errors)
        for key, data in large.items():
            try:
                check((yield from self._write(key, self._write_call(
                    "PUT", key, ttl_parameters(ttl), deadline, concern, None, data,
                    f"Content-Type: {content_type(codec, data)}\r\n"))))
            except KVError as error:
                errors[key] = error
        _raise(errors, len(keys) + len(large))

    @operation
    def delete_many(self, keys: Iterable[str], *, concern: Concern | None = None, timeout: Duration | None = None
                    ) -> Op[int]:
        """Deletes many keys, not atomically, and returns how many existed. Errors are as for `set_many`."""
        keys = list(dict.fromkeys(_key_list(keys)))
        errors: dict[str, KVError] = {}
        count = yield from self._write_many(Batch(self.name, "delete", keys), concern, self._core.deadline(timeout),
                                            errors)
        _raise(errors, len(keys))
        return count


def _raise(errors: dict[str, KVError], total: int) -> None:
    if not errors:
        return
    if len(errors) == total and len({(type(error), getattr(error, "status", 0)) for error in errors.values()}) == 1:
        raise next(iter(errors.values()))
    raise PartialError(errors)
