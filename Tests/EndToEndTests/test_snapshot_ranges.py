"""Snapshots request several pages of a partition at once."""

import itertools
import random

import snapshots
from commands import Commands
from data_directories import put
from streams import nodes


def test_long_partitions_are_read_in_ranges_without_gaps_or_repeats(io, tmp_path):
    keys = (key for key in map(str, itertools.count()) if snapshots.xxh3(key.encode()) >> 54 in (0, 1, 2, 1023))
    sizes = random.Random(1)
    values = {key: key.encode().ljust(sizes.choice([10, 3000, 9000] * 20 + [70_000]))
              for key in itertools.islice(keys, 1000)}
    with nodes(io, 3) as (all, _):
        for key, value in values.items():
            put(all[0], f"/{key}", value)
        for node in all:
            Commands(node).run("snapshot", tmp_path / "file").check_returncode()
            saved = snapshots.read((tmp_path / "file").read_bytes())
            assert saved.repeated == [] and {key: each.value for (_, key), each in saved.values.items()} == values
            partitions = [snapshots.xxh3(key.encode()) >> 54 for _, key in saved.values]
            assert partitions == sorted(partitions)
