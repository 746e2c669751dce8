"""The libraries behind proxies that respond by themselves, or that are slow."""

import asyncio
import itertools
import re
import socket
import subprocess

import pytest

import kvd
from drivers import Driver
from node import free_port, lasts, until
from python_client import Proxy, address, background


def page(status):
    return b"HTTP/1.1 %d Proxy\r\nContent-Length: 4\r\n\r\npage" % status


def replace_next_response(proxy, status):
    proxy.on_response = lambda _: proxy.restore() or page(status)


@pytest.mark.parametrize("status", [412, *(pytest.param(each, marks=pytest.mark.extended) for each in (404, 500, 520))])
def test_an_error_of_a_proxy_is_neither_a_missing_key_nor_a_refusal(node, space, connect, status):
    with Proxy(node) as proxy:
        values = connect(proxy.address).map(space)
        values.set("n", 1)
        for call, result in (values.get, 1), (values.increment, 2), (values.delete, True):
            replace_next_response(proxy, status)
            assert call("n") == result
        # If a health check got the page too, the client might never send the write.
        proxy.on_response = lambda data: page(status) if b"ETag" in data else data
        with pytest.raises(kvd.UnknownOutcomeError):
            values.increment("n", timeout=0.6)


def test_a_refusal_of_a_proxy_is_final_but_says_nothing_about_earlier_attempts(node, space, connect):
    with Proxy(node) as proxy:
        values = connect(proxy.address).map(space)
        for pages, error in ([page(413)], kvd.RefusedError), ([page(413), page(502)], kvd.UnknownOutcomeError):
            proxy.on_response = lambda data: pages.pop() if b"ETag" in data else data
            with pytest.raises(error):
                values.set("k", 1)


PAGES = {
    "html": b'200 OK\r\nContent-Type: text/html\r\nCache-Control: no-cache\r\nContent-Length: 2\r\n\r\n42',
    "json": b'200 OK\r\nContent-Type: application/json\r\nContent-Length: 15\r\n\r\n{"status":"ok"}',
    "file": b'200 OK\r\nContent-Length: 2\r\nETag: "67700000-2"\r\n\r\n42',
    "chunks": b"200 OK\r\nContent-Type: text/html\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n42\r\n0\r\n\r\n",
    "redirect": b"302 Found\r\nLocation: /maintenance\r\nContent-Length: 0\r\n\r\n",
    "method": b"405 Not Allowed\r\nContent-Length: 0\r\n\r\n",
}


def replace_response(proxy, marker, name):
    """Replaces the response to the next request that contains `marker`."""
    def on_response(data):
        proxy.restore()
        # A node reads no further request on the connection of a stream.
        return b"HTTP/1.1 " + PAGES[name].replace(b"\r\n", b"\r\nConnection: close\r\n", b"event-stream" in data)

    def on_request(data):
        if marker in data:
            proxy.on_response = on_response
            return data.replace(b"wait=2s", b"wait=1ms")
        return data

    proxy.on_request = on_request


@pytest.mark.parametrize("name", ["html", *(pytest.param(name, marks=pytest.mark.extended) for name in [*PAGES][1:])])
def test_a_page_of_a_proxy_is_not_taken_for_a_result(node, space, connect, name):
    with Proxy(node) as proxy:
        kv = connect(proxy.address)
        values, log, atomic = kv.map(space), kv.log(space), kv.map(space + "-atomic")
        background(connect("%s:%d" % node.address).map(space).handle, "t", lambda _: "reply", concurrency=1)
        for call, result in [
            (lambda: values.increment("n"), 1), (lambda: values.get("n"), 1), (lambda: values.contains("k"), False),
            (lambda: values.touch("k", 9), False), (lambda: values.delete("k"), False),
            (lambda: values.set("n", 2) == values.entry("n").revision, True),
            (lambda: values.set_many({"n": 3}), None), (lambda: values.get_many(["n"]), {"n": 3}),
            (lambda: list(values.keys()), ["n"]), (lambda: values.settings().mode, "replicated"),
            (lambda: atomic.configure(mode="atomic").mode, "atomic"), (lambda: atomic.batch([kvd.Increment("n")]), [1]),
            (lambda: log.append("a"), 1), (lambda: next(log.messages()).value, "a"),
            (lambda: values.send("k", "t"), "reply"), (lambda: values.replica().copy(), {"n": 3}),
        ]:
            replace_response(proxy, space.encode(), name)
            assert call() == result


@pytest.mark.extended
def test_a_write_that_only_gets_pages_has_an_unknown_outcome(node, space, connect):
    with Proxy(node) as proxy:
        kv = connect(proxy.address, timeout=0.6)
        proxy.on_response = lambda data: data if b'"cluster":' in data else b"HTTP/1.1 " + PAGES["html"]
        for call in kv.log(space).delete, kv.log(space).configure, lambda: kv.map(space).set("k", 1):
            with pytest.raises(kvd.UnknownOutcomeError):
                call()


def test_a_page_of_a_proxy_does_not_end_a_worker(node, space, connect):
    with Proxy(node) as proxy:
        replace_response(proxy, b"handle=t", "html")
        values = connect(proxy.address).map(space)
        worker = background(values.handle, "t", lambda _: "reply", concurrency=1)
        until(lambda: worker.done() or b"".join(proxy.requests).count(b"handle=t") > 1, "the worker polls again")
        assert not worker.done() and values.send("k", "t") == "reply"


def test_a_replica_resumes_after_a_refusal(node, space, connect):
    """A new token may reach some nodes later than others."""
    with Proxy(node) as proxy:
        replica = connect(proxy.address).map(space).replica()
        proxy.on_response = lambda data: page(401) if b"event-stream" in data else data
        proxy.disconnect()
        until(lambda: replica.error, "the replica is refused")
        assert replica.is_stale and replica.error.status == 401
        node.call("PUT", f"/v1/maps/{space}/k", "1")
        proxy.restore()
        proxy.disconnect()
        until(lambda: replica.get("k") == 1 and not replica.is_stale and not replica.error, "the replica resumes")


def test_a_replayed_write_without_its_revision_was_applied(node, space, connect):
    """Nodes respond so after they have restored a snapshot."""
    with Proxy(node) as proxy:
        values = connect(proxy.address).map(space)
        proxy.on_response = lambda data: re.sub(rb'ETag: "[^"]*"', b"Idempotency-Replayed: true", data)
        assert values.increment("n") == 1
        with pytest.raises(kvd.UnknownOutcomeError, match="was applied"):
            values.set("k", 1)
        # The body of a binary batch of two deletions ends with their revisions, and two lengths of 0.
        proxy.on_response = lambda data: data[:-40] + bytes(40) if b"kvd.batch" in data else data
        assert values.delete_many(["n", "k"]) == 2


def test_a_page_in_place_of_the_list_of_members_fails_no_call(node, space, connect):
    def on_request(data):
        if data.startswith(b"GET /v1/cluster"):
            replace_next_response(proxy, 200)
        return data

    with Proxy(node) as proxy:
        proxy.on_request = on_request
        assert connect(proxy.address).map(space).increment("n") == 1


@pytest.mark.parametrize("cut_off_responses, requests", [(1, 2), (100, 3)])
def test_a_read_of_a_cut_off_node_is_repeated_but_not_for_ever(node, space, connect, cut_off_responses, requests):
    """A load balancer may choose another node for the next request."""
    def mark(data):
        if b"kvd.batch" in data and next(counts) < cut_off_responses:
            # Of one result, these are the flag and the columns after it.
            return data[:-23] + b"\2" + data[-22:]
        if re.search(rb'ETag|"settings"', data) and next(counts) < cut_off_responses:
            return data.replace(b"\r\nDate:", b"\r\nKvd-Stale: cut-off\r\nDate:")
        return data

    node.call("PUT", f"/v1/maps/{space}/k", "1")
    for read in lambda: values.get("k"), lambda: values.get_many(["k"])["k"], lambda: values.count():
        with Proxy(node) as proxy:
            counts, proxy.on_response, values = itertools.count(), mark, connect(proxy.address).map(space)
            assert read() == 1 and sum(space.encode() in data for data in proxy.requests) == requests


def test_calls_are_not_pipelined_through_an_http_proxy(node, space):
    async def main():
        async with kvd.AsyncClient(proxy.address) as kv:
            await asyncio.gather(*(kv.map(space).get(str(number)) for number in range(20)))

    with Proxy(node) as proxy:
        proxy.on_response = lambda data: data.replace(b"\r\nDate:", b"\r\nServer: proxy\r\nDate:")
        asyncio.run(main())
        assert max(data.count(b"GET ") for data in proxy.requests) == 1


@pytest.mark.extended
def test_keys_arrive_unchanged_through_nginx_under_a_path_prefix(node, space, connect, tmp_path):
    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    port, keys = free_port(), ["plain", "_", ".", "..", "../other/k", "a//b", "/", "%2F", "a;b", "\\", "\0", "?&#+ é"]
    (tmp_path / "nginx.conf").write_text(
        "daemon off; master_process off; pid pid; events {} http { access_log off; client_body_temp_path body; "
        f"server {{ listen 127.0.0.1:{port}; location /kv/ {{ proxy_pass {node.url}/; proxy_http_version 1.1; }} }} }}")
    with subprocess.Popen(["nginx", "-p", tmp_path, "-e", "error.log", "-c", "nginx.conf"]) as nginx:
        try:
            until(is_listening, "nginx listens")
            values = connect(f"http://127.0.0.1:{port}/kv/").map(space)
            with values.replica() as replica:
                for key in keys:
                    values.set(key, key)
                wanted = dict(zip(keys, keys))
                assert dict(connect(address(node)).map(space).items()) == values.get_many(keys) == wanted
                assert [values.get(key) for key in keys] == keys
                until(lambda: replica == wanted, "the replica has all keys")
        finally:
            nginx.kill()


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
