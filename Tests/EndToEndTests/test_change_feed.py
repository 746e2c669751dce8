"""Polls of the change feed over the binary protocol, as the client libraries send them."""

import signal
import struct
from contextlib import ExitStack

import pytest

from frames import WITH_REPLY, record
from http1 import request
from node import lasts, until

pytestmark = pytest.mark.extended

READ_CHANGES = 16
PAGE = struct.Struct("<IIQII")


def poll(map_name, position=(0, 0), places=(), timeout=0, prefix=b""):
    page = PAGE.pack(position[0], 0, position[1], len(places), 0) + struct.pack(f"<{len(places)}Q", *places)
    conditions = struct.pack("<HBBI", 0, 1, 0, timeout) + struct.pack("<HHIII", 0, 1024, 0, 1, 1)
    body = conditions + record(b"/" + prefix, page, map_name)
    return struct.pack("<BBHI", READ_CHANGES, WITH_REPLY, 0xC0, 8 + len(body)) + body


def read_page(connection, number):
    """The next position, and the number of changes."""
    [result] = connection.results(number, 1)
    assert result.status == 200
    feed, _, following, _, count = PAGE.unpack_from(result.value)
    return (feed, following), count


def first_position(connection, map_name):
    return read_page(connection, connection.post(poll(map_name, places=[part << 48 for part in range(1024)])))[0]


@pytest.mark.timeout(200)
def test_a_poll_that_times_out_in_a_long_pause_misses_no_change(start):
    node = start("--cores", "1")
    with node.frames() as connection:
        # The poll of another map is longer, so it keeps the feed in use after the pause.
        connection.post(poll(b"other", first_position(connection, b"other"), timeout=30_000))
        waiting = connection.post(poll(b"m", first_position(connection, b"m"), timeout=2000))
        assert connection.get(b"/barrier").status == 404
        node.send_signal(signal.SIGSTOP)
        lasts(64)
        node.send_signal(signal.SIGCONT)
        position, _ = read_page(connection, waiting)
        assert node.call("PUT", "/v1/maps/m/k", "v").status == 201
        (feed, _), count = read_page(connection, connection.post(poll(b"m", position, timeout=2000)))
        assert count == 1 or feed == 0


def test_a_burst_of_large_polls_is_bounded_and_freed_while_a_key_is_polled(start):
    """The node relies on its ledger alone, so polls that it still counted would leave no room for the second burst."""
    node = start("--cores", "1", memory="32MiB", limits={"sampleMemory": 0})
    with ExitStack() as stack:
        stack.enter_context(node.connect()).send(request("GET", "/never?wait=600s"))
        connections = [stack.enter_context(node.frames(timeout=60)) for _ in range(20)]
        position = first_position(connections[0], b"m")

        def burst(batches, timeout):
            """The statuses, and the memory while the polls wait."""
            sent = []
            for batch in range(batches):
                for index, connection in enumerate(connections):
                    prefix = f"{batch}.{index}".encode().ljust(4000, b"p")
                    sent.append((connection, connection.post(poll(b"m", position, timeout=timeout, prefix=prefix))))
            assert all(connection.get(b"/barrier").status == 404 for connection in connections)
            memory = node.anonymous_bytes()
            return {connection.results(number, 1)[0].status for connection, number in sent}, memory

        statuses, memory = burst(1500, timeout=20_000)
        assert memory < (32 * 1.15 + 64) * 2**20
        assert statuses == {200, 503}
        until(lambda: burst(100, timeout=1000)[0] == {200}, "large polls are accepted again", 15)
