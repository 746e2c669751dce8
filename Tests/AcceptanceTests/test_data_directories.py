"""Data directories pass between a release and this version, in both directions."""

import subprocess

import pytest

from data_directories import get, is_serving, put, restored, stop
from node import BINARY, until


def test_a_cluster_keeps_its_data_through_an_upgrade_and_a_downgrade(site, released):
    if "--data-dir" not in subprocess.run([released, "serve", "--help"], capture_output=True, text=True).stdout:
        pytest.skip("this release has no data directories")
    binaries = (released, BINARY, released, BINARY)
    for run, binary in enumerate(binaries):
        nodes = site.start(0, 1, 2, binary=binary, arguments=("--expect", "3"), is_ready=False)
        until(lambda nodes=nodes: all(map(is_serving, nodes)), "the nodes are ready", 40)
        assert [get(nodes[0], f"/run-{earlier}") for earlier in range(run)] == [b"v"] * run
        assert run == 0 or restored(nodes[0])["final"]
        put(nodes[0], f"/run-{run}", b"v")
        site.until_keepers(0, 1, 2)
        stop(nodes)
    assert [path for number in range(3) for path in site.files(number, "*.kvd.*")] == []
