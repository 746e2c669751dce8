"""Listings of a map's keys."""

import json
from typing import Any, TypeVar

from ._codec import decode, dumps, stored_bytes
from ._core import check
from ._effects import Emit, Items, iteration
from ._http import has_member
from ._keys import KeyOperations
from ._types import Duration, Order, parameter

V = TypeVar("V")

PAGE_KEYS = 1000


class ListingOperations(KeyOperations[V]):
    def _list(self, prefix: str, order: Order | None, limit: int | None, timeout: Duration | None, has_values: bool
              ) -> Items[Any]:
        query = parameter("prefix", prefix or None) + parameter("order", order) + f"&values={dumps(has_values)}"
        after = None
        while limit is None or limit > 0:
            bounds = parameter("after", after) + parameter("limit", min(PAGE_KEYS, limit or PAGE_KEYS))
            response = yield from self._core.call("GET", self._path, query + bounds, self._core.deadline(timeout),
                                                  "list", has_timeout=False, wait=2, expected=has_member("keys"))
            page = json.loads(check(response).body)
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
