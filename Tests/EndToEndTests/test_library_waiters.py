"""Libraries that speak frames, with more waiting calls than a connection can carry."""

import pytest

from drivers import Driver, running
from node import until

pytestmark = pytest.mark.parametrize("library", ["node", "swift"])
WAITERS = 5000


def assert_serves_calls(kv):
    # The driver starts its requests concurrently, so the first of these calls may overtake waiters.
    for count in range(1, 50):
        assert kv.increment(map="m", key="n", by="1") == str(count)


@pytest.mark.extended
def test_requests_for_a_worker_do_not_block_that_worker(library):
    with running(memory="256MiB") as node, Driver(library, [node]) as kv:
        requests = [kv.start("send", map="m", key=str(n), type="add", value="1") for n in range(WAITERS)]
        assert_serves_calls(kv)
        kv.start("handle", map="m", type="add")
        assert {request.next() for request in requests} == {"1"}


def test_the_waiters_of_a_lock_do_not_block_its_holder(library):
    with running(memory="256MiB") as node, Driver(library, [node]) as kv:
        kv.lock(map="m", key="door", ttl=100_000)
        waiters = [kv.start("lock", map="m", key="door", ttl=100_000) for _ in range(WAITERS)]
        assert_serves_calls(kv)
        kv.lock(map="m", key="other", ttl=100_000)
        kv.unlock(map="m", key="door")
        until(lambda: any(waiter.has_line for waiter in waiters), "a waiter gets the lock", 30)
        kv.kill()
