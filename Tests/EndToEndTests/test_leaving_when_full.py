"""A rolling restart continues although the other nodes cannot hold all copies of a leaver."""

import signal

import pytest

from data_directories import stop
from node import own_cluster, until


@pytest.mark.extended
def test_a_leaver_exits_if_its_third_copies_do_not_fit(start):
    options = ("--cluster", own_cluster(), "--expect", "4", "--cores", "1")
    leaver, *others = nodes = [start(*options, memory="64MiB", is_ready=False) for _ in range(4)]
    until(lambda: all(node.is_ready() for node in nodes), "the nodes are ready", 30)
    count = 0
    with leaver.connect() as client:
        while client.call("PUT", f"/k{count}", bytes(20_000)).status != 507:
            count += 1
    leaver.send_signal(signal.SIGTERM)
    assert leaver.wait(40) == 0
    with others[0].connect() as client:
        assert {client.call("HEAD", f"/k{number}").status for number in range(count)} == {200}
    stop(others)
