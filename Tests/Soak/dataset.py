"""The model of a large map: one byte per key, its generation, from which dataset.c derives the value."""

import ctypes
import functools
import os
import shutil
import subprocess
import tempfile
import time
from array import array
from ctypes import c_bool, c_char_p, c_int, c_int64, c_uint32, c_uint64, c_void_p
from pathlib import Path

from frames import xxh3

EXTRA, DUPLICATE, WRONG_VALUE, WRONG_EXPIRY, VALUE_OMITTED = range(1, 6)
VERDICTS = {EXTRA: "extra key", DUPLICATE: "duplicate key", WRONG_VALUE: "wrong value", WRONG_EXPIRY: "wrong expiry"}
# Below the default of `limits.frame`, with space for the frame's head.
FRAME_PAYLOAD = 250 << 10
# How far the cluster's clock may be from ours, in milliseconds.
CLOCK_TOLERANCE = 1000


class Spec(ctypes.Structure):
    _fields_ = [(name, c_uint64) for name in ("seed", "count", "ttl", "earliest", "latest")]


@functools.cache
def library():
    compiler = os.environ.get("CC") or shutil.which("cc") or "clang"
    with tempfile.TemporaryDirectory(prefix="kvd-soak-") as folder:
        path = f"{folder}/dataset.so"
        subprocess.run([compiler, "-O2", "-Wall", "-shared", "-fPIC", "-o", path, Path(__file__).with_suffix(".c")],
                       check=True)
        loaded = ctypes.CDLL(path)
    spec, data = ctypes.POINTER(Spec), c_void_p
    for name, result, *arguments in [
        ("key_of", c_int, c_uint32, data),
        ("size_of", c_int64, spec, c_uint32, c_uint32),
        ("value_of", None, spec, c_uint32, c_uint32, data),
        ("ttl_of", c_uint64, spec, c_uint32),
        ("expiry_matches", c_bool, spec, c_uint32, c_uint64),
        ("advance", None, data, data, c_int),
        ("encode", c_int, spec, c_char_p, data, data, c_int, data, c_uint64, data),
        ("compare", c_int, spec, data, data, data, data, c_uint64, c_int, data, data),
        ("missing", c_int, spec, data, data, data, data, c_int),
    ]:
        function = getattr(loaded, name)
        function.restype, function.argtypes = result, arguments
    return loaded


def address(numbers):
    return numbers.buffer_info()[0]


def zeros(code, count):
    return array(code, [0]) * count


def partition_of(map_name, key, is_atomic=False):
    name = b"" if map_name == "default" else map_name.encode()
    if is_atomic:
        return xxh3(b"\x04" + name, len(name) + 1) >> 54
    return xxh3(name + key, len(name)) >> 54


class Dataset:
    """`count` keys of one map. With `ttl`, in milliseconds, each key lives for between that and twice as long."""

    def __init__(self, name, count, seed, ttl=0, is_atomic=False):
        self.name, self.count, self.is_atomic = name, count, is_atomic
        self.wire_name = b"" if name == "default" else name.encode()
        self.spec = Spec(xxh3(name.encode(), seed), count, ttl)
        self.generations = zeros("B", count)
        self._c = library()

    def key(self, index):
        buffer = ctypes.create_string_buffer(32)
        self._c.key_of(index, buffer)
        return buffer.value

    def value(self, index, generation=None):
        """The key's value in a generation, by default the current one; None if it has none."""
        generation = self.generations[index] if generation is None else generation
        size = self._c.size_of(self.spec, index, generation)
        if size < 0:
            return None
        buffer = ctypes.create_string_buffer(size)
        self._c.value_of(self.spec, index, generation, buffer)
        return buffer.raw

    def ttl(self, index):
        return self._c.ttl_of(self.spec, index)

    def expiry_matches(self, index, expiry):
        return self._c.expiry_matches(self.spec, index, expiry)

    def with_prefix(self, prefix):
        """The current keys and values whose keys start with these digits."""
        indices = range(int(prefix[::-1]), self.count, 10 ** len(prefix))
        return {self.key(index).decode(): value for index in indices if (value := self.value(index)) is not None}

    def advance(self, indices):
        """Moves keys to their next generation. The caller then writes them."""
        self._c.advance(address(self.generations), address(indices), len(indices))

    def note_write(self):
        """Widens the span of time in which keys were written, from which their expiries follow, to include now."""
        now = int(time.time() * 1000)
        self.spec.earliest = self.spec.earliest or now - CLOCK_TOLERANCE
        self.spec.latest = max(self.spec.latest, now + CLOCK_TOLERANCE)

    def last_expiry(self):
        """When the last key will have expired, in seconds since 1970."""
        return (self.spec.latest + 2 * self.spec.ttl) / 1000

    def clear(self):
        """Empties the model."""
        self.generations = zeros("B", self.count)

    def encode(self, indices):
        """The number of leading `indices` that fit into one frame, and its payload; 0 if the first value is long."""
        buffer, size = ctypes.create_string_buffer(FRAME_PAYLOAD), c_uint64()
        count = self._c.encode(self.spec, self.wire_name, address(self.generations), address(indices), len(indices),
                               buffer, FRAME_PAYLOAD, ctypes.byref(size))
        return count, ctypes.string_at(buffer, size.value)

    def compare(self, low, high, seen, records, count):
        """The indices of a page's keys, and (verdict, index, key) of those that don't match."""
        indices, findings = zeros("I", count), zeros("I", 4 * count)
        found = self._c.compare(self.spec, address(low), address(high), address(seen), records, len(records), count,
                                address(indices), address(findings))
        assert found >= 0, f"a page of the map {self.name} is malformed"
        rows = (findings[4 * row:4 * row + 4] for row in range(found))
        return indices, [(verdict, index, records[at:at + length]) for verdict, index, at, length in rows]

    def missing(self, low, high, seen):
        """How many keys must exist and were not seen, and some of them."""
        indices = zeros("I", 3)
        found = self._c.missing(self.spec, address(low), address(high), address(seen), address(indices), len(indices))
        return found, [self.key(index) for index in indices[:found]]
