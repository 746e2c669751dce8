"""Plain requests take a fast path, which must respond as the general one does under every option of the server."""

import itertools

import pytest

from http1 import request
from token_files import READER, WRITER, Files, bearer

VARYING = ("date", "etag", "location", "content-length")


@pytest.mark.parametrize("options", [
    [], ["--allow-origin", "*"], ["--allow-origin", "https://app.example.com"], ["--log-level", "debug"],
    ["--evict", "lru"], "tokens"], ids=str)
def test_the_fast_path_responds_like_the_slow_one(start, tmp_path, options):
    """A head takes the fast path once a connection has repeated it. An empty query takes the slow one."""
    node = start("--cores", "1", *(Files(tmp_path).arguments if options == "tokens" else options))

    def shape(connection, method, target, fields):
        answer = connection.call(method, target, None if method == "GET" else b"<p>", fields)
        return answer.status, sorted((name, None if name in VARYING else value) for name, value in answer.fields)

    for origin, token, kind in itertools.product(
            (None, "http://kvd.test", "https://app.example.com"), (WRITER, READER, None), ("text/plain", "text/html")):
        fields = bearer(token, **{"Content-Type": kind}, **({"Origin": origin} if origin else {}))
        assert node.call("PUT", "/k", b"<p>", bearer(WRITER, **{"Content-Type": kind})).status in (200, 201)
        for method, target in (("PUT", "/k"), ("GET", "/k"), ("POST", "/v1/logs/l")):
            with node.connect() as connection:
                slow = shape(connection, method, target + "?", fields)
                assert [shape(connection, method, target, fields) for _ in range(4)] == [slow] * 4, fields


@pytest.mark.parametrize("cores", ["1", "8"])
def test_a_time_to_live_means_the_same_on_both_paths(start, cores):
    node = start("--cores", cores)
    assert node.call("PUT", "/v1/maps/m", '{"ttl":"1h"}').status == 200
    for query, minutes in (("", 60), ("?ttl=5m", 5), ("?ttl=5m&w=majority", 5), ("?ttl=%35m", 5), ("?ttl=90d", 129600)):
        assert node.call("PUT", f"/v1/maps/m/k{query}", "v").status in (200, 201)
        fast, slow = (node.call("GET", f"/v1/maps/m/k{end}") for end in ("", "?"))
        assert [name for name, _ in fast.fields] == [name for name, _ in slow.fields]
        assert (fast.etag, fast.body) == (slow.etag, b"v")
        assert round(int(fast.header("kvd-ttl").removesuffix("ms")) / 60_000) == minutes
    for query in ("ttl=0", "ttl=", "ttl=5x", "ttl=5m&ttl=6m"):
        node.call("PUT", f"/v1/maps/m/k?{query}", "v").problem(400)


def test_pipelined_requests_of_different_origins_each_get_their_own_permission(start):
    node = start("--allow-origin", "https://a.example")
    origins = ["https://b.example", "https://a.example", "https://b.example", "https://a.example"]
    with node.connect() as connection:
        connection.send(b"".join(request("GET", "/missing", None, {"Origin": origin}) for origin in origins))
        is_allowed = [bool(connection.response().header("access-control-allow-origin")) for _ in origins]
    assert is_allowed == [False, True, False, True]
