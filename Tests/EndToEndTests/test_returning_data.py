"""Data directories that return after empty nodes have founded another cluster of the same name."""

import shutil

import pytest

from data_directories import awaited, get, is_serving, join_other_data, kill, put, stop
from node import lasts, until

pytestmark = pytest.mark.extended
OLD, NEW = (0, 1, 2), (3, 4, 5)


def found(site, numbers, value):
    nodes = site.start(*numbers, arguments=("--expect", str(len(numbers))))
    put(nodes[0], "/key?sync=true&w=all", value)
    return nodes


def bring_back(site, *numbers):
    nodes = site.start(*numbers, is_ready=False)
    until(lambda: all("stop that cluster" in awaited(node) for node in nodes), "they ask the operator", 20)
    return nodes


def until_all_have(nodes, value):
    until(lambda: all(is_serving(node) and get(node, "/key") == value for node in nodes), "all serve the data", 40, 0.2)


@pytest.fixture(params=[stop, kill])
def conflict(request, site):
    """The old nodes, and the new ones, which have stepped back."""
    request.param(found(site, OLD, b"old"))
    new = found(site, NEW, b"new")
    old = bring_back(site, *OLD)
    until(lambda: not any(map(is_serving, new)), "the new cluster steps back", 20, 0.2)
    assert b"To use that data, stop this cluster" in new[0].call("GET", "/v1/cluster").body
    return old, new


def test_stopping_the_new_cluster_restores_the_old_data(site, conflict):
    old, new = conflict
    stop(new)
    for number in NEW:
        shutil.rmtree(site.folder / str(number))
    until_all_have(old + site.start(*NEW, is_ready=False), b"old")


def test_recovering_the_old_nodes_keeps_the_new_data(conflict):
    old, new = conflict
    join_other_data(old[0])
    until_all_have(old + new, b"new")


def test_stopping_the_old_nodes_makes_the_new_cluster_ready_again(conflict):
    old, new = conflict
    stop(old)
    until_all_have(new, b"new")


@pytest.mark.parametrize(("size", "end"), [(1, stop), (1, kill), (2, kill), (3, stop), (3, kill)])
def test_one_stale_directory_leaves_a_running_cluster_ready(site, size, end):
    """A copy of that directory does not count as a second one."""
    end(found(site, OLD[:size], b"old"))
    node, = found(site, NEW[:1], b"new")
    shutil.copytree(site.folder / "0", site.folder / "9")
    bring_back(site, 0, 9)
    for _ in range(30):
        assert is_serving(node) and get(node, "/key") == b"new"
        lasts(0.1)
