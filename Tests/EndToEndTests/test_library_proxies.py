"""The libraries behind proxies that respond by themselves, or that are slow."""

import pytest

import kvd
from drivers import Driver
from node import lasts
from python_client import APIS, Proxy, clients


@pytest.fixture(params=APIS)
def connect(request):
    with clients(request.param) as connect:
        yield connect


def page(status):
    return b"HTTP/1.1 %d Proxy\r\nContent-Length: 4\r\n\r\npage" % status


def replace_next_response(proxy, status):
    proxy.on_response = lambda _: proxy.restore() or page(status)


@pytest.mark.parametrize("status", [404, 500, 520])
def test_an_error_of_a_proxy_is_neither_a_missing_key_nor_a_refusal(node, space, connect, status):
    with Proxy(node) as proxy:
        values = connect(proxy.address).map(space)
        values.set("n", 1)
        for call, result in (values.get, 1), (values.increment, 2), (values.delete, True):
            replace_next_response(proxy, status)
            assert call("n") == result
        proxy.on_response = lambda _: page(status)
        with pytest.raises(kvd.UnknownOutcomeError):
            values.increment("n", timeout=0.6)


def test_a_page_in_place_of_the_list_of_members_fails_no_call(node, space, connect):
    def on_request(data):
        if data.startswith(b"GET /v1/cluster"):
            replace_next_response(proxy, 200)
        return data

    with Proxy(node) as proxy:
        proxy.on_request = on_request
        assert connect(proxy.address).map(space).increment("n") == 1


@pytest.mark.extended
@pytest.mark.parametrize("library", ["python", "node"])
def test_a_large_value_passes_a_slow_tunnel_whose_buffers_hide_its_progress(node, space, library):
    def throttle(data):
        lasts(len(data) / 300_000)
        return data

    with Proxy(node) as http, Proxy(node, node.peer_address) as peer:
        http.on_request = peer.on_request = throttle
        with Driver(library, http=[http.address], peer=[peer.address], timeout=30_000) as kv:
            kv.set(map=space, key="large", value="x" * (1 << 20))
        assert sum(b"large" in data for data in http.requests + peer.requests) <= 3
