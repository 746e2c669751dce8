"""Libraries that speak frames, with more waiting calls than a connection can carry."""

import pytest

from drivers import Driver, running

pytestmark = pytest.mark.parametrize("library", ["node", "swift"])
WAITERS = 5000


def test_requests_for_a_worker_do_not_block_that_worker(library):
    with running(memory="256MiB") as node, Driver(library, [node], timeout=30_000) as kv:
        kv.start("handle", map="m", type="add")
        kv.send(map="m", key="first", type="add", value="1")
        requests = [kv.start("send", map="m", key=str(n % 4), type="add", value="1") for n in range(2 * WAITERS)]
        assert max(int(request.next()) for request in requests) == 2 * WAITERS // 4
