"""Probes give the same verdict to every method that load balancers use."""

import pytest

from http1 import request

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
