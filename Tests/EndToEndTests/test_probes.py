"""Probes give the same verdict to every method that load balancers use."""

import pytest

from http1 import request
from node import run_kvd, until

PREFLIGHT = {"Origin": "https://app.example", "Access-Control-Request-Method": "GET"}


def status(node, method, target):
    """The status of a check as HAProxy sends it: HTTP/1.0 without Host."""
    with node.connect() as connection:
        connection.send(f"{method} {target} HTTP/1.0\r\n\r\n".encode())
        return connection.response(method).status


@pytest.fixture
def unready(start):
    return start("--expect", "2", "--allow-origin", "https://app.example", is_ready=False)


@pytest.mark.parametrize("target", ["/livez", "/readyz", "/readyz?verbose", "/health"])
def test_a_ready_node_passes_every_check(node, target):
    assert [status(node, method, target) for method in ("GET", "HEAD", "OPTIONS")] == [200, 200, 204]
    assert node.call("OPTIONS", target).header("allow") == "GET, HEAD, OPTIONS"


def test_options_ignores_unknown_parameters(node):
    assert status(node, "OPTIONS", "/readyz?from=proxy") == 204


def test_an_unready_node_fails_every_check_but_liveness(unready):
    for target in ("/readyz", "/readyz?verbose", "/health"):
        assert [status(unready, method, target) for method in ("GET", "HEAD", "OPTIONS")] == [503] * 3, target
    assert status(unready, "OPTIONS", "/livez") == 204


def test_a_preflight_succeeds_on_an_unready_node(unready):
    with unready.connect() as connection:
        connection.send(request("OPTIONS", "/readyz", None, PREFLIGHT))
        response = connection.response()
    assert response.status == 204 and "GET" in response.header("access-control-allow-methods")


def test_every_status_reports_a_restore_that_is_stuck(start, tmp_path):
    source, file = start(), tmp_path / "large.kvd"
    for number in range(100):
        assert source.call("PUT", f"/{number}", bytes(500_000)).status == 201
    assert run_kvd("snapshot", str(file), "--node", source.url).returncode == 0
    node = start("--restore", str(file), "--cores", "1", memory="32MiB", is_ready=False)
    until(lambda: b"[+]quorum ok" in node.call("GET", "/readyz?verbose").body, "the node has a cluster")
    assert b"[-]data failed: restoring" in node.call("GET", "/readyz?verbose").body
    assert [status(node, "GET", target) for target in ("/livez", "/readyz", "/health")] == [200, 503, 503]
    for target in ("/health", "/v1/cluster"):
        body = node.call("GET", target).json()
        assert not body["ready"] and {"name": "data", "status": "failed", "detail": "restoring"} in body["checks"]
    assert "fails readiness checks: data (restoring)" in run_kvd("ls", node.url).stdout
