"""A Django cache backend: `"BACKEND": "kvd.django.KVCache"`."""

import itertools
import pickle
from collections.abc import Iterable, Mapping
from typing import Any

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache

from . import BYTES, Client, Codec, ConditionFailedError, RefusedError
from ._types import ReadLevel

# Django creates a backend for each thread and each asynchronous request. They share their clients.
_clients: dict[object, Client] = {}


def _encode(value: Any) -> bytes:
    # Integers are stored in decimal, so that nodes can increment them.
    return b"%d" % value if type(value) is int else pickle.dumps(value, pickle.HIGHEST_PROTOCOL)


def _decode(data: bytes) -> Any:
    return pickle.loads(data) if data.startswith(pickle.PROTO) else int(data)


class KVCache(BaseCache):  # type: ignore[misc, unused-ignore]
    """`LOCATION` has the addresses. `OPTIONS` has `map`, `read`, and the arguments of `kvd.Client`."""

    def __init__(self, location: str | Iterable[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        options = dict(params.get("OPTIONS", {}))
        name = options.pop("map", "django")
        # A user's last request, such as a logout, may have gone to another process and node.
        self._read: ReadLevel = options.pop("read", "linearizable")
        nodes = (location if isinstance(location, str) else ",".join(location)).replace(";", ",") or "localhost:3000"
        identity = nodes, frozenset(options.items())
        client = _clients.get(identity) or _clients.setdefault(identity, Client(nodes, **options))
        self._map = client.map(name, Codec(_encode, _decode))
        self._bytes = client.map(name, BYTES)

    def _key(self, key: Any, version: int | None) -> str:
        full_key: str = self.make_and_validate_key(key, version=version)
        return full_key

    def _ttl(self, timeout: Any) -> float | None:
        """None means that the value never expires, and 0 that it has expired already."""
        timeout = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if timeout is None else max(0.0, float(timeout))

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        entry = self._map.entry(self._key(key, version), read=self._read)
        return default if entry is None else entry.value

    def has_key(self, key: Any, version: int | None = None) -> bool:
        return self._map.contains(self._key(key, version), read=self._read)

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        if (ttl := self._ttl(timeout)) == 0:
            self.delete(key, version)
        else:
            self._map.set(self._key(key, version), value, ttl=ttl)

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        if (ttl := self._ttl(timeout)) == 0:
            return not self.has_key(key, version)
        try:
            self._map.set(self._key(key, version), value, ttl=ttl, condition="absent")
        except ConditionFailedError:
            return False
        return True

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        if (ttl := self._ttl(timeout)) == 0:
            return self.delete(key, version)
        key = self._key(key, version)
        try:
            if ttl is not None:
                return self._map.touch(key, ttl)
        except RefusedError as error:
            if error.status != 413:
                raise
        # Only a write removes a time to live, or changes that of a value beyond `limits.editedValue`.
        while entry := self._bytes.entry(key, read="linearizable"):
            try:
                self._bytes.set(key, entry.value, ttl=ttl, condition=entry.revision)
                return True
            except ConditionFailedError:
                continue
        return False

    def delete(self, key: Any, version: int | None = None) -> bool:
        return self._map.delete(self._key(key, version))

    def incr(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        try:
            return self._map.increment(self._key(key, version), delta, condition="present")
        except RefusedError as error:
            if error.status in (404, 412):
                raise ValueError(f"Key '{key}' not found") from None
            if error.status == 409:
                raise TypeError(f"Cannot increment key '{key}': {error.reason}") from None
            raise

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        names = {self._key(key, version): key for key in keys}
        return {names[name]: value for name, value in self._map.get_many(names, read=self._read).items()}

    def set_many(self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
                 ) -> list[Any]:
        if (ttl := self._ttl(timeout)) == 0:
            self.delete_many(data, version)
        else:
            self._map.set_many({self._key(key, version): value for key, value in data.items()}, ttl=ttl)
        return []

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        self._map.delete_many([self._key(key, version) for key in keys])

    def clear(self) -> None:
        """Deletes all keys of the map."""
        with self._map.keys(order="hash") as keys:
            while page := list(itertools.islice(keys, 1000)):
                self._map.delete_many(page)

    # BaseCache implements these with one call per key, and `aincr` with a read and a write.

    async def aincr(self, *args: Any, **kwargs: Any) -> Any:
        return await sync_to_async(self.incr)(*args, **kwargs)

    async def ahas_key(self, *args: Any, **kwargs: Any) -> Any:
        return await sync_to_async(self.has_key)(*args, **kwargs)

    async def aget_many(self, *args: Any, **kwargs: Any) -> Any:
        return await sync_to_async(self.get_many)(*args, **kwargs)

    async def aset_many(self, *args: Any, **kwargs: Any) -> Any:
        return await sync_to_async(self.set_many)(*args, **kwargs)

    async def adelete_many(self, *args: Any, **kwargs: Any) -> Any:
        return await sync_to_async(self.delete_many)(*args, **kwargs)
