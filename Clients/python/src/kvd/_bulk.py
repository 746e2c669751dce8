"""Reads and writes of many keys at once."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from time import monotonic
from typing import Any, TypeVar, cast

from ._codec import TEXT, content_type, decode, embed_any, quote_json, stored_bytes
from ._core import FIRST_ATTEMPT, RETRYABLE, backoff, check, is_before
from ._effects import Op, operation
from ._errors import KVError, PartialError, UnavailableError, UnknownOutcomeError, refusal
from ._http import is_batch
from ._keys import JOB_TIME, KeyOperations
from ._types import (
    Concern, Duration, ReadLevel, check_key, concern_parameter, format_duration, parameter, ttl_parameters)

V = TypeVar("V")
Result = dict[str, Any]

# A batch with an idempotency key may have 256 writes in one partition, and an atomic map has only one.
MAX_WRITES = 256
MAX_READS = 1000
# Half of `limits.batchBody`.
MAX_BATCH_BYTES = 512 << 10
# Longer values are written with a request of their own.
MAX_BATCHED_VALUE = 64 << 10
_WRITTEN = re.compile(r'"status":20[014],"etag":"([^"]*)"')
_FOUND = re.compile(r'"etag":"([^"]*)",(?:"stale":"[^"]*",)?"value":"([^"]*)"(?!,"base64")')
_ESCAPED = bytes(range(32)) + b'"\\'


def _key_list(keys: Iterable[str]) -> list[str]:
    if isinstance(keys, (str, bytes)):
        raise TypeError("Expected a collection of keys, not a single key.")
    keys = list(keys)
    if not all(keys) or not set(map(type, keys)) <= {str}:
        for key in keys:
            check_key(key)
    return keys


def _need_no_escapes(texts: list[Any]) -> bool:
    """Whether all are short strings that JSON represents as they are. This is faster than escaping each."""
    if set(map(type, texts)) != {str} or max(map(len, texts)) > MAX_BATCHED_VALUE:
        return False
    return _is_verbatim("".join(texts))


def _is_verbatim(text: str) -> bool:
    data = text.encode()
    return len(data.translate(None, _ESCAPED)) == len(data)


def _batches(head: str, tails: list[str], limit: int, start: int = 0, end: str = "}"
             ) -> Iterator[tuple[int, int, bytes]]:
    """Yields request bodies, each with its range. An operation consists of `head`, its tail and `end`."""
    for index in range(0, len(tails), limit):
        some = tails[index:index + limit]
        body = f"[{head}{(end + ',' + head).join(some)}{end}]".encode()
        if len(body) > MAX_BATCH_BYTES and len(some) > 1:
            yield from _batches(head, some, (len(some) + 1) // 2, start + index, end)
        else:
            yield start + index, start + index + len(some), body


def _key_batches(head: str, keys: list[str], limit: int) -> Iterator[tuple[int, int, bytes]]:
    if _is_verbatim("".join(keys)):
        return _batches(head + '"', keys, limit, end='"}')
    return _batches(head, list(map(quote_json, keys)), limit)


def _scan_reads(text: str, count: int) -> tuple[list[str], list[str]]:
    """Returns the revisions and values, or fewer than `count` unless all results are plain. `text` has no escapes."""
    if text.find('"stale"', 0, 2048) >= 0:
        parts = _FOUND.split(text)
        return parts[1::3], parts[2::3]
    # Each result has five strings. Any other form puts a name or a revision where "value" is expected.
    parts = text.split('"')
    is_plain = len(parts) == 10 * count + 1 and parts[7::10].count("value") == count
    return (parts[5::10], parts[9::10]) if is_plain else ([], [])


def _error(result: Result) -> KVError:
    status, reason = result["status"], result.get("detail", "")
    if "handler" in result:
        return refusal(status, reason)
    if status == 504:
        return UnknownOutcomeError(reason)
    return UnavailableError(reason) if status in RETRYABLE else refusal(status, reason)


class Results:
    """The results of a batch. If all are plain successes, splitting the text takes half the time of parsing it."""

    def __init__(self, text: str, count: int, is_write: bool) -> None:
        tags: list[str] = []
        self.texts: list[str] = []
        if "\\" not in text:
            tags, self.texts = (_WRITTEN.findall(text), []) if is_write else _scan_reads(text, count)
        self.is_plain = len(tags) == count
        self.items: list[Result] = [] if self.is_plain else json.loads(text)
        self.tags: Sequence[str | None] = tags if self.is_plain else [each.get("etag") for each in self.items]
        self._text = text

    def parse(self) -> list[Result]:
        self.items = self.items or json.loads(self._text)
        return self.items


class BulkOperations(KeyOperations[V]):
    def _execute(self, body: bytes, count: int, query: str, deadline: float, is_write: bool) -> Op[Results]:
        """Sends a batch until no operation has a retryable status, or until the deadline. A write whose outcome is
        unknown has status 504."""
        core = self._core
        headers = core.idempotency_key() if is_write else ""
        wait = JOB_TIME if is_write and core.modes.get(self.name) == "checked" else FIRST_ATTEMPT
        lane = f"batch {self.name} {is_write} {query}"
        previous: Results | None = None
        attempt = 0
        while True:
            try:
                response = check((yield from core.call(
                    "POST", "/v1/batch", query, deadline, lane, headers, body, is_read=not is_write, wait=wait,
                    expected=is_batch)))
            except KVError as error:
                if previous is None:
                    raise
                previous.items = [_combine(old, old, isinstance(error, UnknownOutcomeError)) for old in previous.items]
                return previous
            results = Results(response.body.decode(), count, is_write)
            if not is_write and response.body.find(b'"stale":"cut-off"', 0, 256) >= 0:
                core.suspect_node()
            if results.is_plain:
                return results
            if previous or response.is_repeated:
                results.items = [_combine(old, new, response.is_repeated)
                                 for old, new in zip((previous or results).items, results.items)]
            if RETRYABLE.isdisjoint([each["status"] for each in results.items if "handler" not in each]):
                return results
            attempt += 1
            pause = backoff(attempt)
            if monotonic() + pause.seconds + 0.05 >= deadline:
                return results
            yield pause
            previous, wait = results, min(wait * 2, 60)

    def _head(self, kind: str, ttl: Duration | None = None) -> str:
        """Returns the start of an operation, up to its key."""
        members = "" if ttl is None else f'"ttl":"{format_duration(ttl)}",'
        return f'{{"op":"{kind}","map":"{self.name}",{members}"key":'

    def _behind(self, keys: list[str], results: Results) -> dict[str, str]:
        """Returns the keys whose result may predate the client's last write, with the revision of that."""
        revisions = self._core.writes.get_many(self.name, keys)
        if revisions == results.tags or not any(revisions):
            return {}
        return {key: written for key, written, tag in zip(keys, revisions, results.tags)
                if written and written != tag and (is_before(tag, written) if tag else written[-1] != "!")}

    def _read_many(self, keys: list[str], read: ReadLevel | None, deadline: float, values: dict[str, V]) -> Op[None]:
        codec = self._codec
        for start, end, body in _key_batches(self._head("get"), keys, MAX_READS):
            some = keys[start:end]
            results = yield from self._execute(body, len(some), parameter("read", read), deadline, False)
            behind = {} if read == "linearizable" else self._behind(some, results)
            if results.is_plain and not behind:
                texts: list[Any] = results.texts
                if cast(object, codec) is not TEXT:
                    texts = [decode(codec, text.encode(), key) for key, text in zip(some, texts)]
                values.update(zip(some, texts))
                continue
            for key, result in zip(some, results.parse()):
                status = result["status"]
                if status == 413:
                    behind.pop(key, None)
                    response = yield from self._read(key, read, deadline)
                    if response.status != 404:
                        values[key] = decode(codec, check(response).body, key)
                elif status not in (200, 404):
                    raise UnavailableError(result["detail"]) if status in RETRYABLE else _error(result)
                elif status == 200 and key not in behind:
                    values[key] = decode(codec, stored_bytes(result), key)
            if behind:
                # Batches have no `min-revision`.
                yield from self._read_many(list(behind), "linearizable", deadline, values)
                gone = {key: written.rstrip("!") + "!" for key, written in behind.items() if key not in values}
                self._core.writes.record_many(self.name, gone, gone.values(), -1)

    @operation
    def get_many(self, keys: Iterable[str], *, read: ReadLevel | None = None, timeout: Duration | None = None
                 ) -> Op[dict[str, V]]:
        """Returns the values of those keys that exist. The keys are not read atomically."""
        values: dict[str, V] = {}
        yield from self._read_many(_key_list(keys), read, self._core.deadline(timeout), values)
        return values

    def _write_many(self, keys: list[str], head: str, tails: list[str], concern: Concern | None, deadline: float,
                    errors: dict[str, KVError], is_deletion: bool = False) -> Op[int]:
        """Adds the keys that fail to `errors`, and returns how many were changed."""
        count, writes = 0, self._core.writes
        for start, end, body in list(_batches(head, tails, MAX_WRITES)):
            written, version = keys[start:end], writes.version
            try:
                results = yield from self._in_window(None, len(written), deadline, self._execute(
                    body, len(written), concern_parameter(concern), deadline, True))
            except KVError as error:
                errors.update(dict.fromkeys(written, error))
                continue
            tags = cast("list[str]", results.tags)
            if not results.is_plain:
                pairs = list(zip(written, results.items))
                errors.update((key, _error(each)) for key, each in pairs if each["status"] not in (200, 201, 204, 404))
                written = [key for key, each in pairs if "etag" in each]
                tags = [each["etag"] for each in results.items if "etag" in each]
                # Results that are replayed after a snapshot was restored may lack their revision.
                count += sum(each["status"] < 300 and "etag" not in each for each in results.items)
            writes.record_many(self.name, written, [tag + "!" for tag in tags] if is_deletion else tags, version)
            count += len(written)
        return count

    @operation
    def set_many(self, values: Mapping[str, V], *, ttl: Duration | None = None, concern: Concern | None = None,
                 timeout: Duration | None = None) -> Op[None]:
        """Stores many values, not atomically. Raises `PartialError` unless all succeed, or all fail alike."""
        keys, deadline, codec = _key_list(values), self._core.deadline(timeout), self._codec
        total, head = len(keys), self._head("put", ttl)
        items: list[Any] = list(values.values())
        large: dict[str, bytes] = {}
        if cast(object, codec) is TEXT and _need_no_escapes(items):
            tails = [f'{key},"value":"{item}"' for key, item in zip(map(quote_json, keys), items)]
        else:
            encoded = dict(zip(keys, map(codec.encode, items)))
            large = {key: data for key, data in encoded.items() if len(data) > MAX_BATCHED_VALUE}
            keys = [key for key in keys if key not in large]
            tails = [f'{quote_json(key)},"value":{embed_any(codec, encoded[key])}' for key in keys]
        errors: dict[str, KVError] = {}
        yield from self._write_many(keys, head, tails, concern, deadline, errors)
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
        errors: dict[str, KVError] = {}
        count = yield from self._write_many(keys, self._head("delete"), list(map(quote_json, keys)), concern,
                                            self._core.deadline(timeout), errors, True)
        _raise(errors, len(keys))
        return count


def _combine(old: Result, new: Result, may_be_applied: bool) -> Result:
    """Returns what two attempts say about an operation. Nodes do not remember failures with these statuses."""
    if old["status"] not in RETRYABLE and old["status"] < 500:
        return old
    if "handler" in new:
        return new
    if (new["status"] >= 500 or new["status"] == 429) and (may_be_applied or old["status"] == 504):
        return {"status": 504, "detail": f"The write may have been applied. {new.get('detail', '')}"}
    return new


def _raise(errors: dict[str, KVError], total: int) -> None:
    if len(errors) == total and len({(type(error), getattr(error, "status", 0)) for error in errors.values()}) == 1:
        raise next(iter(errors.values()))
    if errors:
        raise PartialError(errors)
