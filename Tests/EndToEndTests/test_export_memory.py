"""`kvd export` and `kvd import` of data that doesn't fit into their memory."""

import json
import struct
import subprocess
from pathlib import Path

import pytest

from commands import Commands
from node import BINARY
from scripted import Scripted, http_answer
from snapshots import MAGIC, PUT, padded, xxh3

pytestmark = pytest.mark.extended


def record(key, value):
    """Of an atomic map, whose keys share a partition."""
    head = bytes(16) + struct.pack("<HBB", len(key), 2, PUT) + b"\4m" + key
    length = 8 + len(head) + len(value)
    checksum = xxh3(head, xxh3(value)) & 0xFFFF_FFFF
    return (struct.pack("<II", length, checksum) + head + value).ljust(padded(length), b"\0")


class Snapshot:
    def __init__(self):
        self.data = bytearray(MAGIC + struct.pack("<QQ", 1, 0))
        self.checksum = xxh3(self.data)
        self.data += struct.pack("<Q", self.checksum)

    def add(self, kind, payload):
        """Returns the offset of the block."""
        offset, first = len(self.data), kind << 32 | 16 + len(payload)
        self.checksum = xxh3(payload, first ^ self.checksum)
        self.data += struct.pack("<QQ", first, self.checksum) + payload
        return offset


@pytest.mark.parametrize("has_folder", [True, False])
def test_a_large_partition_with_amendments(tmp_path, has_folder):
    snapshot, large = Snapshot(), b"x" * (1 << 20)
    settings = b'{"mode":"atomic"}'
    snapshot.add(1, struct.pack("<II", 1, len(settings)) + (b"m" + settings).ljust(padded(1 + len(settings)), b"\0"))
    offsets = [snapshot.add(2, record(b"%d" % number, large)) for number in range(150)]
    snapshot.add(6, struct.pack("<Q", offsets[3]) + record(b"1", b"older"))
    snapshot.add(6, bytes(8) + record(b"1", b"newer") + record(b"new", b"v"))
    snapshot.add(5, bytes(24))
    with Scripted(lambda _: http_answer(snapshot.data)) as server:
        kvd = Commands(server, TMPDIR=str(tmp_path if has_folder else tmp_path / "missing"))
        with subprocess.Popen([BINARY, "export"], env=kvd.environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                              bufsize=0) as process:
            first = process.stdout.read(1)
            peak = int(Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2].split()[0])
            rest, errors = process.communicate()
    rows = [(row["key"], row["value"].encode()) for row in map(json.loads, (first + rest).splitlines())]
    assert process.returncode == 0 and sorted(rows) == [("0", large), ("1", b"newer"), ("2", large), ("new", b"v")]
    assert (peak < 100 << 10 and not errors) if has_folder else b"TMPDIR" in errors
    assert list(tmp_path.iterdir()) == []


def test_a_stray_quote_in_a_large_file_is_reported():
    rows = b'key,value\na,"open\n' + (b"k," + b"x" * 1000 + b"\n") * 200_000
    result = subprocess.run(["prlimit", f"--data={256 << 20}", BINARY, "import", "--dry-run"], input=rows,
                            capture_output=True, check=False)
    assert result.returncode == 1 and b"line 2: the row is too long" in result.stderr


MEMORY = 256 << 20
# Just below the eighth of the memory that a row may take.
LONG = 31 << 20
# By name: options, the text before the long part, what that repeats, the text after it, and the expected message.
LONG_ROWS = {
    "value": ([], b"key,value\nk,", b"\1", b"\n", "1 key imported"),
    "quoted value": ([], b'key,value\nk,"', b'\1""', b'"\n', "1 key imported"),
    "escaped value": ([], b'{"key":"k","value":"', b"\\u0001", b'"}\n', "1 key imported"),
    "object": (["--key", "id"], b"id,text\nk,", b"x", b"\n", "1 key imported"),
    "object of control bytes": (["--key", "id"], b"id,text\nk,", b"\1", b"\n", "line 2: as a JSON object, the row is"),
    "key": ([], b"key,value\n", b"\1", b",v\n", "line 2: the key is too long"),
    "header": ([], b"x", b"\xff", b"\n", "no header"),
    "header of COPY": (["--format", "copy"], b"x", b"\xff", b"\n", "no header"),
    "first row": (["--columns", "key,value"], b"k,", b"\xff", b"\n", "line 1: the text is not UTF-8"),
    "field name": ([], b'{"key":"k","value":"v","', "İ".encode(), b'":1}\n', "1 key imported"),
    "Consul": ([], b'[{"key":"k","flags":0,"value":"', b"AQEB", b'"}]', "1 key imported"),
}


@pytest.mark.parametrize("name", LONG_ROWS)
def test_a_long_row_is_imported_or_reported_within_the_memory_limit(start, tmp_path, name):
    options, before, unit, after, message = LONG_ROWS[name]
    (tmp_path / "rows").write_bytes(before + unit * (LONG // len(unit)) + after)
    node = start("--cores", "1", memory="512MiB")
    result = subprocess.run(["prlimit", f"--data={MEMORY}", BINARY, "import", tmp_path / "rows", *options],
                            env=Commands(node).environment, capture_output=True, text=True, check=False)
    assert result.returncode == (0 if message == "1 key imported" else 1), result.stderr[:500]
    assert message in result.stdout + result.stderr
