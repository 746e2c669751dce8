"""Unmodified curl, fsspec, ccache and nginx work with kvd."""

import gzip
import json
import os
import random
import socket
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from commands import with_tokens
from http1 import Connection
from maps import configure
from node import Node, free_port, until

pytestmark = pytest.mark.extended

TOKEN = "token-0123456789abcdef"
VALUE = random.Random(1).randbytes(3_000_000)


def run(*command: str | Path, **variables: str) -> bytes:
    environment = os.environ | {"no_proxy": "127.0.0.1"} | variables
    return subprocess.run(command, stdout=subprocess.PIPE, check=True, timeout=60, env=environment).stdout


def curl(*arguments: str | Path) -> bytes:
    return run("curl", "--silent", "--show-error", "--fail", *arguments)


def test_curl_logs_in_resumes_and_decompresses(start: Callable[..., Node], tmp_path: Path) -> None:
    target = ("--user", f"ada:{TOKEN}", with_tokens(start, tmp_path, f"write {TOKEN}").url + "/file")
    file, packed = tmp_path / "file", gzip.compress(VALUE, 1)
    file.write_bytes(packed)
    curl(*target, "--upload-file", file, "--header", "Content-Encoding: gzip")
    assert curl(*target, "--compressed") == VALUE
    file.write_bytes(packed[:1000])
    curl(*target, "--continue-at", "-", "--output", file)
    assert file.read_bytes() == packed


def test_curl_is_a_complete_worker(node: Node) -> None:
    log = f"{node.url}/v1/logs/jobs"
    curl("-X", "PUT", f"{log}?group=mail")
    curl("--json", '{"to":"ada"}', log)
    message, = json.loads(curl("-X", "POST", f"{log}?group=mail&op=take&wait=10s"))["messages"]
    curl("-X", "POST", f"{log}?done={message['ticket']}")
    assert message["value"] == {"to": "ada"} and json.loads(curl(f"{log}?group=mail"))["backlog"] == 0


def test_fsspec_reads_parts_of_a_value(node: Node, key: str, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "archive", "w") as archive:
        archive.writestr("large", VALUE)
        archive.writestr("small", "hello")
    value = (tmp_path / "archive").read_bytes()
    node.call("PUT", key, value)
    # fsspec starts a thread that never ends, so it gets a process of its own.
    script = """import fsspec, sys, zipfile
files, url = fsspec.filesystem("http"), sys.argv[1]
member = zipfile.ZipFile(files.open(url, block_size=4096)).read("small")
sys.stdout.buffer.write(files.cat_file(url, 100, 110) + files.cat_file(url, -10) + member)"""
    assert run(sys.executable, "-c", script, node.url + key) == value[100:110] + value[-10:] + b"hello"


def test_ccache_shares_results_between_machines(start: Callable[..., Node], tmp_path: Path) -> None:
    url = with_tokens(start, tmp_path, f"write {TOKEN}").url.replace("//", f"//ci:{TOKEN}@")
    (tmp_path / "a.c").write_text("int answer(void) { return 42; }\n")
    for machine in "first", "second":
        run("ccache", "cc", "-c", tmp_path / "a.c", "-o", tmp_path / "a.o", CCACHE_DIR=str(tmp_path / machine),
            CCACHE_REMOTE_STORAGE=f"{url}/v1/maps/ccache|connect-timeout=5000")
    counts = dict(map(bytes.split, run("ccache", "--print-stats", CCACHE_DIR=str(tmp_path / "second")).splitlines()))
    assert int(counts[b"remote_storage_hit"]) > 0 and counts[b"cache_miss"] == counts[b"remote_storage_error"] == b"0"


@pytest.fixture
def proxy(node: Node, tmp_path: Path) -> Iterator[Connection]:
    """A connection to an nginx that caches and compresses."""
    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(address) == 0

    address = ("127.0.0.1", free_port())
    paths = "".join(f"{name}_temp_path {tmp_path};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (tmp_path / "nginx.conf").write_text(f"""daemon off; master_process off; pid {tmp_path}/pid; events {{}}
        http {{ access_log off; {paths} proxy_cache_path {tmp_path}/cache keys_zone=kvd:1m; gzip on;
                server {{ listen 127.0.0.1:{address[1]}; location / {{
                    proxy_pass {node.url}; proxy_cache kvd; add_header X-Cache $upstream_cache_status; }} }} }}""")
    with subprocess.Popen(["nginx", "-e", "stderr", "-c", tmp_path / "nginx.conf"]) as process:
        try:
            until(is_listening, "nginx listens")
            with Connection(address) as connection:
                yield connection
        finally:
            process.kill()


def test_nginx_caches_only_maps_with_cache_control(node: Node, proxy: Connection, map_path: str, key: str) -> None:
    configure(node, map_path, **{"cache-control": "max-age=60"})
    for path, second in (key, "MISS"), (f"{map_path}/k", "HIT"):
        node.call("PUT", path, VALUE)
        assert [proxy.call("GET", path).header("x-cache") for _ in range(2)] == ["MISS", second]
    assert proxy.call("GET", f"{map_path}/k", None, {"Range": "bytes=5-9"}).body == VALUE[5:10]


def test_an_etag_that_nginx_has_weakened_is_explained(node: Node, proxy: Connection, key: str) -> None:
    node.call("PUT", key, "text " * 100, {"Content-Type": "text/html"})
    tag = proxy.call("GET", key, None, {"Accept-Encoding": "gzip"}).header("etag")
    assert "W/" in proxy.call("PUT", key, b"new", {"If-Match": tag}).problem(412)["detail"]
    assert proxy.call("PUT", key, b"new", {"If-Match": tag.removeprefix("W/")}).status == 200
