"""Lets a client read its own writes on any node."""

import threading
from collections.abc import Collection, Iterable

RECENT_WRITES = 16384

# Partition, epoch and offset. That of a deletion has a fourth element.
Version = tuple[int, ...]
DELETED = (1,)
_NONE: dict[int, Version] = {}


def parse_version(tag: str) -> Version:
    partition, epoch, offset = tag.split("-")
    return int(partition), int(epoch), int(offset)


def is_before(version: Version, other: Version) -> bool:
    """Revisions of different partitions are not ordered: the map's mode has changed."""
    return version[0] == other[0] and version[:3] < other[:3]


class RecentWrites:
    """The revisions of the client's latest writes. Keys are stored as hashes, which bounds the memory."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        # Changes with each recorded write.
        self.count = 0
        self.clear()

    def clear(self) -> None:
        self._new: dict[str, dict[int, Version]] = {}
        self._old: dict[str, dict[int, Version]] = {}
        self._size = 0

    def get(self, name: str, key: str) -> Version | None:
        return self._new.get(name, _NONE).get(hash(key)) or self._old.get(name, _NONE).get(hash(key))

    def get_many(self, name: str, keys: list[str]) -> list[Version | None]:
        found = list(map(self._new.get(name, _NONE).get, map(hash, keys)))
        if old := self._old.get(name):
            return [version or old.get(hash(key)) for key, version in zip(keys, found)]
        return found

    def record(self, name: str, key: str, version: Version, count: int) -> None:
        """`count` is that from before the write. If it has changed, a concurrent write may have a later revision."""
        with self.lock:
            known = self._new.get(name) or self._new.setdefault(name, {})
            other = known.get(slot := hash(key))
            if not other:
                other = self._old.get(name, _NONE).get(slot)
                self._size += 1
            if not other or count == self.count or version > other or not is_before(version, other):
                known[slot] = version
            self.count += 1
            if self._size > RECENT_WRITES:
                self._old, self._new, self._size = self._new, {}, 0

    def record_many(self, name: str, keys: Collection[str], versions: Iterable[Version], count: int) -> None:
        with self.lock:
            if count != self.count or self._size >= RECENT_WRITES:
                for key, version in zip(keys, versions):
                    self.record(name, key, version, -1)
            elif keys:
                known = self._new.setdefault(name, {})
                self._size -= len(known)
                known.update(zip(map(hash, keys), versions))
                self._size += len(known)
                self.count += 1

    def forget(self, name: str, key: str) -> None:
        for generation in self._new, self._old:
            generation.get(name, _NONE).pop(hash(key), None)
