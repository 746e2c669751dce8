"""Reads snapshots as Sources/ServerWire/ServerWire.docc/Snapshots.md specifies them, without kvd's own reader."""

import json
import struct
from dataclasses import dataclass, field

import xxhash

MAGIC = b"\x89kvd\r\n\x1a\n"
PUT, MESSAGE = 1, 5


@dataclass
class Value:
    value: bytes
    expiry: int
    content_type: object


@dataclass
class Log:
    keep: tuple
    messages: dict = field(default_factory=dict)
    next: int = 1


@dataclass
class Snapshot:
    maps: dict = field(default_factory=dict)
    values: dict = field(default_factory=dict)
    logs: dict = field(default_factory=dict)
    # Keys that came more than once although nothing said that the earlier ones don't count.
    repeated: list = field(default_factory=list)
    # Where in the file each key was last, and changes that came while the snapshot was made.
    places: dict = field(default_factory=dict)
    changes: int = 0
    is_partial: bool = False
    results: int = 0


def xxh3(data, seed=0):
    return xxhash.xxh3_64_intdigest(data, seed & 0xFFFF_FFFF_FFFF_FFFF)


def padded(count):
    return (count + 7) & ~7


def read_records(data):
    """(map, key, value, expiry, content type, kind) of records that lie one behind the other."""
    at = 0
    while at < len(data):
        length, checksum = struct.unpack_from("<II", data, at)
        key_count, map_count, kind = struct.unpack_from("<HBB", data, at + 24)
        place, expiry, content_type = at + 28, 0, None
        if kind & 0x80:
            expiry, = struct.unpack_from("<Q", data, place)
            place += 8
        if kind & 0x40:
            content_type = data[place]
            place += 1
            if content_type == 255:
                content_type = data[place + 1:place + 1 + data[place]].decode()
                place += 1 + data[place]
        start = place + map_count + key_count
        value = data[start:at + length]
        assert checksum == xxh3(data[at + 8:start], xxh3(value)) & 0xFFFF_FFFF, "a record's checksum"
        yield data[place:place + map_count], data[place + map_count:start], value, expiry, content_type, kind & 7
        at = at + padded(length)


def read(data):
    """A whole snapshot, every checksum compared."""
    assert data[:8] == MAGIC and struct.unpack_from("<II", data, 8) in ((1, 0), (2, 0))
    last, = struct.unpack_from("<Q", data, 24)
    assert last == xxh3(data[:24])
    snapshot, at, counts = Snapshot(), 32, [0, 0]
    while True:
        first, checksum = struct.unpack_from("<QQ", data, at)
        length, kind = first & 0xFFFF_FFFF, first >> 32
        payload = data[at + 16:at + length]
        covered = payload
        if kind == 3:
            (map_name, key, value, _, _, _), = read_records(payload)
            covered = payload[:struct.unpack_from("<I", payload)[0] - len(value)]
        last = xxh3(covered, first ^ last)
        assert last == checksum, f"the checksum of the block at {at}"
        if kind == 5:
            assert struct.unpack("<QQQ", payload) == (*counts, at) and at + length == len(data)
            return snapshot
        take(snapshot, kind, payload, counts, at)
        at += length


def take(snapshot, kind, payload, counts, at):
    if kind == 6:
        first, = struct.unpack_from("<Q", payload)
        assert first <= at
        for name in [name for name, place in snapshot.places.items() if 0 < first <= place]:
            snapshot.values.pop(name, None)
        payload = payload[8:]
    if kind == 1:
        name, text = struct.unpack_from("<II", payload)
        snapshot.maps[payload[8:8 + name].decode()] = json.loads(payload[8 + name:8 + name + text])
    elif kind == 7:
        snapshot.is_partial = struct.unpack("<QQ", payload)[1] & 1 == 1
    elif kind == 8:
        snapshot.results += sum(1 for _ in read_records(payload[8:]))
    elif kind in (2, 3, 6):
        for map_name, key, value, expiry, content_type, record in read_records(payload):
            counts[0] += 1
            name = (map_name.lstrip(b"\x01\x04").decode() or "default", key.decode())
            if kind == 6:
                snapshot.changes += 1
                snapshot.values.pop(name, None)
            if record == PUT:
                if name in snapshot.values:
                    snapshot.repeated.append(name)
                snapshot.values[name] = Value(value, expiry, content_type)
                snapshot.places[name] = at
    else:
        position, messages, age, size, name_count, flags, count = struct.unpack_from("<QQQQHHI", payload)
        assert kind == 4 and flags in (0, 2)
        name = payload[40:40 + name_count].decode()
        log = snapshot.logs.setdefault(name, Log((messages, age, size)))
        start = padded(40 + name_count) + (8 if flags else 0)
        for place, (_, _, value, _, _, record) in enumerate(read_records(payload[start:])):
            assert record == MESSAGE and position + place not in log.messages
            log.messages[position + place] = value
            counts[1] += 1
        log.next = position + count
