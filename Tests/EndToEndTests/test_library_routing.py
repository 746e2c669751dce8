"""Where the client libraries send calls while the path to one node is faulty."""

import contextlib
import functools
from concurrent.futures import ThreadPoolExecutor

import pytest

from drivers import DRIVERS, Driver, Failure
from node import lasts, until

HOSTS = 4
LARGER_THAN_MTU = "x" * 3000


def count_failures(kv, writes):
    """Starts 20 writes a second, of which every fourth is large. Returns how many have failed."""
    calls = []
    for number in range(writes):
        calls.append(kv.start("set", map=kv.name, key=str(number), value="x" if number % 4 else LARGER_THAN_MTU))
        lasts(0.05)
    failures = 0
    for call in calls:
        try:
            call.next()
        except Failure:
            failures += 1
    return failures


@pytest.mark.extended
@pytest.mark.timeout(240)
def test_an_owner_behind_an_mtu_black_hole_gets_no_calls_until_the_path_works(subtests, network, cluster):
    def relayed():
        return sum(cluster.metric(node, "kvd_relayed_total") for node in nodes)

    def uses_all_owners(kv):
        before = relayed()
        for key in range(30):
            kv.set(map=kv.name, key=str(key), value=LARGER_THAN_MTU)
        return relayed() == before

    def count_repeated_failures(kv):
        # The client cannot know of the fault before calls have stalled once.
        count_failures(kv, 100)
        return count_failures(kv, 200)

    *hosts, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(len(DRIVERS)) as pool:
        # Without idempotency keys, each write that stalls fails.
        clients = [stack.enter_context(Driver(library, nodes[:1], client, idempotent=False)) for library in DRIVERS]
        for kv in clients:
            until(functools.partial(uses_all_owners, kv), f"{kv.name} uses all owners", 30)
        network.cut(client, nodes[2].host, only="large")
        failures = list(pool.map(count_repeated_failures, clients))
        network.heal()
        for kv, count in zip(clients, failures, strict=True):
            with subtests.test(library=kv.name):
                assert count == 0
                until(functools.partial(uses_all_owners, kv), "the client uses all owners again", 30, every=0.5)
