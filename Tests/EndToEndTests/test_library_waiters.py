"""What calls that may wait cost a library's connections and a node's memory."""

import pytest

from drivers import DRIVERS, Driver, running
from node import until
from pipelines import metric

with_frames = pytest.mark.parametrize("library", ["node", "swift"])
# More than a connection can carry.
WAITERS = 5000


def assert_serves_calls(kv):
    # The driver starts its requests concurrently, so the first of these calls may overtake waiters.
    for count in range(1, 50):
        assert kv.increment(map="m", key="n", by="1") == str(count)


@pytest.mark.extended
@with_frames
def test_requests_for_a_worker_do_not_block_that_worker(library):
    with running(memory="256MiB") as node, Driver(library, [node]) as kv:
        requests = [kv.start("send", map="m", key=str(n), type="add", value="1") for n in range(WAITERS)]
        assert_serves_calls(kv)
        kv.start("handle", map="m", type="add")
        assert {request.next() for request in requests} == {"1"}


@with_frames
def test_the_waiters_of_a_lock_do_not_block_its_holder(library):
    with running(memory="256MiB") as node, Driver(library, [node]) as kv:
        kv.lock(map="m", key="door", ttl=100_000)
        waiters = [kv.start("lock", map="m", key="door", ttl=100_000) for _ in range(WAITERS)]
        assert_serves_calls(kv)
        kv.lock(map="m", key="other", ttl=100_000)
        kv.unlock(map="m", key="door")
        until(lambda: any(waiter.has_line for waiter in waiters), "a waiter gets the lock", 30)
        kv.kill()


@pytest.mark.parametrize("library", DRIVERS)
def test_free_locks_leave_no_lasting_results(library):
    def used_after(cycles):
        for _ in range(cycles):
            kv.lock(map="m", key="door", ttl=60_000)
            kv.unlock(map="m", key="door")
        return metric(node, 'kvd_memory_bytes{kind="retry_results"}')

    with running(memory="128MiB") as node, Driver(library, [node]) as kv:
        before = used_after(20)
        # With ordinary idempotency keys, that would be about 30 kB.
        assert used_after(300) - before < 10_000
