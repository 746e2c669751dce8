"""Listings, counts and deletions of ranges of keys."""

import json
from time import monotonic
from typing import Any, TypeVar

from ._call import Call, Kind, check
from ._codec import decode, dumps, stored_bytes
from ._effects import Emit, Items, Op
from ._errors import UnavailableError, UnknownOutcomeError
from ._http import has_member
from ._keys import KeyOperations
from ._methods import iteration, operation
from ._types import Bound, Concern, Duration, Order, ReadLevel, concern_parameter, parameter

V = TypeVar("V")

PAGE_KEYS = 1000
DELETION_KEYS = 10_000
_LISTING = Kind("list", has_member("keys"), has_timeout=False, wait=2)
_has_count = has_member("deleted")


def _format_bound(bound: Bound | None, order: Order | None) -> str | None:
    if bound is None:
        return None
    if order == "hash":
        raise ValueError('after and before cannot be combined with order="hash".')
    if order in ("value", "-value"):
        if not isinstance(bound, tuple):
            raise TypeError("In order of value, after and before must be tuples of a number and a key.")
        number, key = bound
        return f"{number}/" + key
    if not isinstance(bound, str):
        raise TypeError("In order of key, after and before must be keys.")
    return bound


def _range_query(prefix: str, order: Order | None, before: Bound | None, read: ReadLevel | None) -> str:
    """Omits defaults: nodes before 0.5.0 refuse `read`, and order=hash would bypass the index."""
    return (parameter("prefix", prefix or None) + parameter("order", order)
            + parameter("before", _format_bound(before, order)) + parameter("read", None if read == "local" else read))


class ListingOperations(KeyOperations[V]):
    def _page(self, query: str, timeout: Duration | None) -> Op[Any]:
        response = yield from self._core.call(Call(_LISTING, "GET", self._path, query, self._core.deadline(timeout)))
        return json.loads(check(response).body)

    def _list(self, prefix: str, order: Order | None, after: Bound | None, before: Bound | None, limit: int | None,
              read: ReadLevel | None, timeout: Duration | None, has_values: bool) -> Items[Any]:
        if after is not None or before is not None:
            order = order or "key"
        query = _range_query(prefix, order, before, read) + f"&values={dumps(has_values)}"
        cursor = _format_bound(after, order)
        while limit is None or limit > 0:
            bounds = parameter("after", cursor) + parameter("limit", min(PAGE_KEYS, limit or PAGE_KEYS))
            page = yield from self._page(query + bounds, timeout)
            for item in page["keys"][:limit]:
                key = item if isinstance(item, str) else item["key"]
                if not has_values:
                    yield Emit(key)
                elif item["value"] is not None:
                    yield Emit((key, decode(self._codec, stored_bytes(item), key)))
                else:
                    # Listings omit large values.
                    response = yield from self._read(key, read, self._core.deadline(timeout))
                    if response.status == 404:
                        continue
                    yield Emit((key, decode(self._codec, check(response).body, key)))
                limit = limit and limit - 1
            if (cursor := page["next"]) is None:
                break

    @iteration
    def keys(self, prefix: str = "", *, order: Order | None = None, after: Bound | None = None,
             before: Bound | None = None, limit: int | None = None, read: ReadLevel | None = None,
             timeout: Duration | None = None) -> Items[str]:
        """Iterates over the keys. `timeout` applies to each page.

        `after` and `before` are exclusive, and follow the direction of `order`, which then defaults to "key".
        """
        return self._list(prefix, order, after, before, limit, read, timeout, False)

    @iteration
    def items(self, prefix: str = "", *, order: Order | None = None, after: Bound | None = None,
              before: Bound | None = None, limit: int | None = None, read: ReadLevel | None = None,
              timeout: Duration | None = None) -> Items[tuple[str, V]]:
        """Like `keys`, but yields each key with its value."""
        return self._list(prefix, order, after, before, limit, read, timeout, True)

    @operation
    def count(self, prefix: str = "", *, order: Order | None = None, after: Bound | None = None,
              before: Bound | None = None, read: ReadLevel | None = None, timeout: Duration | None = None) -> Op[int]:
        """Returns the number of keys in a range. With `before`, that is the zero-based rank of a key."""
        query = _range_query(prefix, order, before, read) + parameter("after", _format_bound(after, order))
        return int((yield from self._page(query + "&count=true", timeout))["count"])

    @operation
    def delete_prefix(self, prefix: str, *, concern: Concern | None = None, timeout: Duration | None = None) -> Op[int]:
        """Deletes the keys with a prefix, and returns their number. `timeout` applies to each 10,000 keys.

        It is not atomic: after any error some keys may be gone, and the call can be repeated.
        """
        if not isinstance(prefix, str):
            raise TypeError(f"The prefix must be a str, not {type(prefix).__name__}.")
        if not prefix:
            raise ValueError("The prefix must not be empty. To delete the whole map, use delete_map.")
        return self._delete_keys(parameter("prefix", prefix), concern, timeout)

    @operation
    def delete_map(self, *, concern: Concern | None = None, timeout: Duration | None = None) -> Op[int]:
        """Like `delete_prefix`, but deletes all keys and the map's settings. It requires the role admin."""
        try:
            return (yield from self._delete_keys("", concern, timeout))
        finally:
            self._core.modes.pop(self.name, None)

    def _delete_keys(self, query: str, concern: Concern | None, timeout: Duration | None) -> Op[int]:
        query += concern_parameter(concern) + parameter("limit", DELETION_KEYS)
        total, cursor = 0, None
        while True:
            deadline = self._core.deadline(timeout)
            kind = Kind("deletion", _has_count, is_write=True, has_timeout=False, wait=deadline - monotonic())
            call = Call(kind, "DELETE", self._path, query + parameter("after", cursor), deadline)
            try:
                response = yield from self._core.write_with_key(call, self._core.ordinary_key())
            except UnavailableError as error:
                if not total:
                    raise
                raise UnknownOutcomeError(f"Stopped after deleting {total} of the keys. {error}") from error
            result = json.loads(check(response).body)
            total += int(result["deleted"])
            if (cursor := result["next"]) is None:
                return total
