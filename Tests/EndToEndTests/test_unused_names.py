"""Names that clients cannot delete are freed when they are no longer used."""

import time
from contextlib import ExitStack

import pytest

from http1 import request
from node import lasts, until
from pipelines import get_all, metric, statuses
from streams import Events

pytestmark = pytest.mark.extended


def heap(node):
    return metric(node, 'kvd_memory_bytes{kind="other"}')


@pytest.mark.timeout(300)
@pytest.mark.parametrize("query", ["map={:0180}&prefix=", "map=m&prefix={}"])
def test_watched_names_are_freed(start, query):
    node = start("--cores", "1", memory="32MiB")

    def watch(number):
        return Events(node, f"/v1/watch?from=now&{query.format(number)}{'p' * 4000}")

    def heap_after(numbers):
        for first in numbers[::10]:
            began = time.monotonic()
            # Streams that stay open for a moment leave a poll behind, which times out later.
            with ExitStack() as streams:
                for number in range(first, first + 10):
                    streams.enter_context(watch(number)).until("mark")
            # The rate decides how many polls are waiting at a time.
            lasts(max(0, began + 0.04 - time.monotonic()))
        return node.anonymous_bytes()

    before = heap_after(range(6000))
    assert heap_after(range(6000, 20_000)) - before < 4 << 20


def test_worker_types_are_freed(start):
    """A type takes about 3 KiB and counts toward `jobs`, for up to four times `jobTimeout`."""
    node = start("--cores", "1", memory="32MiB", limits={"jobTimeout": 100, "jobs": 1000})

    def heap_after(numbers):
        for first in numbers[::500]:
            assert set(get_all(node, (f"/v1/maps/m?handle=t{first + number}" for number in range(500)))) == {204}
            lasts(0.4)
        return node.anonymous_bytes()

    def accepts_jobs():
        node.call("GET", "/v1/maps/m?handle=new")
        return node.call("POST", "/v1/maps/m/k?send=new&answer=ack", "").status == 202

    before = heap_after(range(2000))
    assert heap_after(range(2000, 7000)) - before < 4 << 20
    until(accepts_jobs, "a new type is served")


def test_expired_idempotency_keys_make_room_for_new_ones(start):
    node = start("--cores", "1", memory="32MiB", limits={"idempotencyWindow": 30_000})

    def memory_after(numbers):
        puts = (request("PUT", f"/k{number % 100}", b"v", {"Idempotency-Key": f"{number:0250}"}) for number in numbers)
        assert set(statuses(node, puts)) <= {200, 201}
        return metric(node, 'kvd_memory_bytes{kind="retry_results"}'), heap(node)

    results, other = memory_after(range(20_000))
    lasts(31)
    later_results, later_other = memory_after(range(20_000, 40_000))
    assert 0 < later_results < 1.3 * results and later_other - other < 3 << 20
