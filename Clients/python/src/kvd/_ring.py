"""Finds the node that owns a key."""

import functools
from collections.abc import Callable
from time import monotonic
from typing import Any

from ._cluster import Address, Cluster
from ._hash import PARTITIONS, partitioner
from ._recent import RecentWrites

MAX_KNOWN_MAPS = 4096
# Seconds after a write for which a replica may lack it, and would relay a read of the client's own write.
REPLICA_LAG = 0.05
# The byte that precedes a map's name in the hash, for each way to place keys.
PLAIN, CACHE, ATOMIC = b"", b"\x01", b"\x04"

Placement = Callable[[bytes], int]
_partitioner = functools.cache(partitioner)


def placement(name: str, mark: bytes) -> Placement:
    """Returns the function from a key of this map to its partition, or to -1."""
    prefix = b"" if name == "default" else mark + name.encode()[:250]
    partition = _partitioner(len(prefix))
    if mark == ATOMIC and prefix:
        only = partition(prefix)
        return lambda key: only
    return lambda key: partition(prefix + key)


class Ring:
    """The owners of the partitions, from `/v1/ring`."""

    def __init__(self, cluster: Cluster, writes: RecentWrites) -> None:
        self._writes = writes
        self._cluster = cluster
        # When the client's last write to a single key ended.
        self.written_at = 0.0
        self._maps: dict[str, tuple[bytes, Placement]] = {}
        self.clear()

    def clear(self) -> None:
        # For each partition, its owner and the addresses of its synced replicas. Empty if the client does not route.
        self.partitions: list[tuple[Address | None, frozenset[Address]]] = []
        # The nodes that have a synced replica of every partition.
        self._complete: frozenset[Address] = frozenset()
        # Identifies the topology that was loaded.
        self.version: object = None

    def load(self, ring: dict[str, Any], version: object) -> None:
        names = [node["name"] for node in ring["nodes"]]
        # Partitions refer to nodes by name, which need not be unique.
        addresses = {node["name"]: address for node in ring["nodes"]
                     if names.count(node["name"]) == 1 and (address := self._cluster.find(node["id"], node["http"]))}

        @functools.cache
        def entry(owner: str | None, *synced: str) -> tuple[Address | None, frozenset[Address]]:
            return addresses.get(owner), frozenset(addresses[name] for name in synced if name in addresses)

        partitions = [entry(each["owner"], *each["synced"]) for each in ring["partitions"]]
        if len(partitions) == PARTITIONS:
            self._complete = frozenset.intersection(*{replicas for _, replicas in partitions})
            self.partitions, self.version = partitions, version

    def locate(self, name: str, key: str, is_local_read: bool) -> tuple[int, Address | None]:
        """Returns the key's partition, and its owner, or None if the current node is as good.

        The partition is -1 if it was not computed. If a response names another one, pass that to `learn`.
        """
        if not (known := self._maps.get(name)):
            return PARTITIONS, None
        mark, partition_of = known
        # The current node serves a local read from its replica, and may be nearer than the owner.
        if may_stay := is_local_read and mark != CACHE:
            if monotonic() < self.written_at + REPLICA_LAG and self._writes.get(name, key):
                may_stay = False
            elif self._cluster.current in self._complete:
                return -1, None
        # Looking up the revision of a recent write is cheaper than hashing.
        written = self._writes.get(name, key)
        partition, partitions = written[0] if written else partition_of(key.encode()), self.partitions
        if not 0 <= partition < len(partitions):
            return -1, None
        owner, replicas = partitions[partition]
        return partition, None if may_stay and self._cluster.current in replicas else owner

    def learn(self, name: str, key: str, partition: int) -> None:
        """Infers a map's mode from the partition that a response has named."""
        for mark in PLAIN, ATOMIC, CACHE:
            if placement(name, mark)(key.encode()) == partition:
                if len(self._maps) >= MAX_KNOWN_MAPS:
                    self._maps = {}
                self._maps[name] = mark, placement(name, mark)
                return
