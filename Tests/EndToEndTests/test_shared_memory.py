"""The cores of a node share its memory, and return what they no longer use."""

import itertools
import re
from pathlib import Path

import pytest

from node import until

pytestmark = pytest.mark.extended
MIB = 1 << 20
MEMORY = 128 * MIB


@pytest.fixture
def node(start):
    return start("--cores", "4", memory=f"{MEMORY // MIB}MiB")


def fill(node, method, path, size):
    """Writes until the node refuses. Returns the number of values that it took."""
    for number in itertools.count():
        answer = node.call(method, path.format(number), bytes(size))
        if answer.status != 201:
            answer.problem(507)
            return number


def resident(node):
    return int(re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10


def used(node):
    return int(re.search(rb"^kvd_memory_used_bytes (\d+)", node.call("GET", "/metrics").body, re.MULTILINE)[1])


@pytest.mark.parametrize(("method", "path", "size"), [
    ("PUT", "/v1/maps/bank/k{}", 20_000), ("PUT", "/v1/maps/bank/k{}", MIB), ("POST", "/v1/logs/events", 20_000),
    ("PUT", "/k{}", 12 * MIB)], ids=["atomic map", "atomic map of large values", "log", "few large values"])
def test_one_core_can_use_the_memory_of_the_node(node, method, path, size):
    assert node.call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}').status == 200
    stored = size * fill(node, method, path, size)
    assert 0.8 * MEMORY < stored < used(node) <= MEMORY


def test_a_value_may_be_larger_than_the_share_of_a_core(node):
    value = bytes(range(256)) * (48 * MIB // 256)
    assert node.call("PUT", "/large", value).status == 201
    assert node.call("GET", "/large").body == value


def test_the_other_cores_keep_some_room_when_one_has_filled_the_node(node):
    fill(node, "POST", "/v1/logs/events", 20_000)
    # Half of the keys belong to the other shard.
    assert sum(node.call("PUT", f"/k{number}", b"v").status == 201 for number in range(400)) > 150


@pytest.mark.parametrize("is_busy", [False, True], ids=["at rest", "under load"])
def test_one_core_gets_the_memory_that_the_others_have_freed(node, is_busy):
    count = fill(node, "PUT", "/k{}", 4000)
    for number in range(count):
        if number % 50:
            assert node.call("DELETE", f"/k{number}").status < 300

    def append():
        for number in range(0, 500, 50) if is_busy else ():
            node.call("PUT", f"/k{number}", bytes(4000))
        return node.call("POST", "/v1/logs/events", bytes(200_000)).status == 201

    for _ in range(int(0.85 * MEMORY) // 200_000):
        until(append, "there is room", 30)


def test_the_largest_memory_can_be_reserved(start):
    node = start("--cores", "8", memory="256GiB")
    assert node.call("PUT", "/large", bytes(MIB)).status == 201


def test_memory_that_one_core_frees_goes_to_the_others_through_the_kernel(node):
    assert node.call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}').status == 200
    count = fill(node, "PUT", "/v1/maps/bank/k{}", 20_000)
    peak = resident(node)
    for number in range(count):
        if number % 10:
            assert node.call("DELETE", f"/v1/maps/bank/k{number}").status < 300
    for number in range(count * 7 // 10):
        until(lambda number=number: node.call("PUT", f"/k{number}", bytes(20_000)).status == 201, "there is room", 30)
    assert resident(node) < peak + MEMORY // 4
    assert all(node.call("GET", f"/v1/maps/bank/k{number}").body == bytes(20_000) for number in range(0, count, 10))
