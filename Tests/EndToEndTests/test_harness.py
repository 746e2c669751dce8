"""The helpers that start servers for tests and benchmarks."""

import importlib

import pytest
from node import ROOT, free_port


@pytest.fixture
def clusters(monkeypatch, tmp_path):
    """The benchmarks' module for clusters."""
    monkeypatch.syspath_prepend(ROOT / "Benchmarks")
    module = importlib.import_module("harness.clusters")
    monkeypatch.setattr(module.machine, "WORK", tmp_path)
    return module


def test_tests_get_different_ports():
    assert len({free_port() for _ in range(500)}) == 500


def test_benchmarks_get_different_ports(clusters):
    assert len({clusters.machine.free_port() for _ in range(500)}) == 500


@pytest.mark.extended
def test_a_benchmark_reports_why_a_node_exited(clusters, monkeypatch):
    http, *peers = (free_port() for _ in range(3))
    monkeypatch.setattr(clusters.machine, "free_port", iter([http, peers[0], http, peers[1]]).__next__)
    with pytest.raises(RuntimeError, match=rf"(?s)kvd node 1 exited with code 1: .*{http}"):
        clusters.kvd_nodes(count=2, memory="128MiB")
