"""Streams as real clients read them, directly and behind nginx."""

import json
import subprocess
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
import httpx_sse
import pytest
import requests
import sseclient

from browser import browser
from node import Node, free_port, own_cluster, until

TEXTS = ["café", "日本語 🙂", "last"]
EVENTS = {"Accept": "text/event-stream"}


def with_requests(url, stack):
    response = stack.enter_context(requests.get(url, stream=True, headers=EVENTS, timeout=20))
    return (line[6:] for line in response.iter_lines(decode_unicode=True) if line.startswith("data: "))


def with_sseclient(url, stack):
    response = stack.enter_context(requests.get(url, stream=True, headers=EVENTS, timeout=20))
    return (event.data for event in sseclient.SSEClient(response).events())


def with_httpx_sse(url, stack):
    source = stack.enter_context(httpx_sse.connect_sse(stack.enter_context(httpx.Client(timeout=20)), "GET", url))
    return (event.data for event in source.iter_sse() if event.event != "mark")


@pytest.fixture(params=["direct", pytest.param("nginx", marks=pytest.mark.extended)])
def url(request, node, tmp_path):
    """The node's address, or that of a proxy with nginx's default settings."""
    if request.param == "direct":
        yield node.url
        return
    port = free_port()
    paths = "".join(f"{name}_temp_path {tmp_path};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (tmp_path / "nginx.conf").write_text(f"""daemon off; master_process off; pid {tmp_path}/pid; events {{}}
        http {{ access_log off; {paths}
                server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass {node.url}; }} }} }}""")
    with subprocess.Popen(["nginx", "-e", "stderr", "-c", tmp_path / "nginx.conf"]) as proxy:
        try:
            until((tmp_path / "pid").exists, "nginx listens")
            yield f"http://127.0.0.1:{port}"
        finally:
            proxy.kill()


@pytest.mark.parametrize("follow", [with_requests, with_sseclient, with_httpx_sse])
def test_each_event_arrives_at_once(node, url, key, follow):
    with ExitStack() as stack:
        messages = follow(f"{url}/v1/logs{key}?from=now", stack)
        changes = (data for data in follow(f"{url}/v1/watch?from=now&prefix={key[1:]}", stack) if data != "{}")
        for text in TEXTS:
            assert node.call("POST", f"/v1/logs{key}", text.encode()).status == 201
            assert next(messages) == text
            assert node.call("PUT", key, text.encode()).status in (200, 201)
            assert json.loads(next(changes))["value"] == text


class EmptyPage(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<!doctype html><title>an application</title><body>")

    def log_message(self, *_):
        pass


@pytest.fixture
def page():
    """Chromium at a page of another origin than any node's."""
    with ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage) as server, browser() as page:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        page.open(f"http://127.0.0.1:{server.server_port}/")
        yield page
        page.errors()  # of requests that were meant to fail
        server.shutdown()


@pytest.mark.extended
def test_an_event_source_outlasts_a_node_that_is_not_ready(io, page):
    address, cluster = f"127.0.0.1:{free_port()}", own_cluster()
    with ExitStack() as stack:
        def start(*arguments, **options):
            node = Node("--cluster", cluster, "--allow-origin", "*", *arguments, io=io, **options)
            stack.callback(node.stop)
            return node

        node = start("--http", address)
        assert node.call("POST", "/v1/logs/news", TEXTS[0].encode()).status == 201
        page.run("""window.seen = []; window.opened = 0;
                    const source = new EventSource(arguments[0]);
                    source.onopen = () => { opened += 1; };
                    source.onmessage = (event) => seen.push(`${event.lastEventId} ${event.data}`);
                    source.addEventListener('reset', () => seen.push('reset'));""", f"{node.url}/v1/logs/news")
        until(lambda: page.run("return seen") == [f"1 {TEXTS[0]}"], "the first message arrives")
        node.stop()
        node = start("--http", address, "--expect", "2", is_ready=False, limits={"clusterWait": 100})
        until(lambda: page.run("return opened") >= 2, "the browser asks the node that isn't ready", 30)
        start("--expect", "2")
        until(lambda: node.call("POST", "/v1/logs/news", TEXTS[1].encode(), {"Idempotency-Key": "1"}).status == 201,
              "the node takes writes")
        until(lambda: page.run("return seen")[1:] == ["reset", f"1 {TEXTS[1]}"], "it continues with the new log", 30)
        page.open("about:blank")


@pytest.mark.extended
def test_foreign_and_stored_pages_change_nothing(node, page, key):
    assert node.call("PUT", key, b"kept").status == 201
    page.run("""return new Promise((done) => {
                    const image = new Image();
                    image.onload = image.onerror = () => done(true);
                    image.src = arguments[0];
                })""", f"{node.url}{key}?touch=1h")
    assert node.call("GET", key).header("kvd-ttl") is None
    script = f"fetch('{key}', {{method: 'POST', body: 'changed'}}).finally(() => document.title = origin)"
    assert node.call("PUT", key + ".html", f"<script>{script}</script>", {"Content-Type": "text/html"}).status == 201
    page.open(f"{node.url}{key}.html")
    until(lambda: page.run("return document.title") == "null", "the stored script has run, with an opaque origin")
    assert node.call("GET", key).body == b"kept"
