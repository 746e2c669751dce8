"""Whatever a request says is honoured or refused, by every front end; and users' text stays text."""

import json
import os
import pty
import re
import subprocess

import pytest

import frames
from http1 import request
from node import BINARY, run_kvd, until
from streams import nodes


def batch(node, *operations, query=""):
    return node.call("POST", "/v1/batch" + query, json.dumps(operations))


def with_lines(node, method, target, *lines):
    """Sends a request whose header fields may repeat."""
    with node.connect() as connection:
        connection.send("\r\n".join([f"{method} {target} HTTP/1.1", "Host: kvd", *lines, "", ""]).encode())
        return connection.response(method)


class TestBatches:
    @pytest.mark.parametrize("members", [
        {"op": "incr", "value": 5}, {"op": "delete", "value": "other"}, {"op": "get", "value": ""},
        {"op": "delete", "by": 2}, {"op": "put", "value": "2", "by": 2}, {"op": "incr", "base64": True},
        {"op": "put", "value": 2, "base64": True}, {"op": "delete", "ttl": 5}, {"op": "put", "value": "2", "max": 3},
        {"op": "delete", "renew": False}, {"op": "incr", "min": 2, "max": 1}])
    def test_a_misplaced_member_is_refused(self, node, key, members):
        assert node.call("PUT", key, b"1").status == 201
        [result] = batch(node, {"key": key[1:], **members}).json()
        assert result["status"] == 400 and node.call("GET", key).body == b"1"

    def test_null_stands_for_no_value(self, node, key):
        assert batch(node, {"op": "incr", "key": key[1:], "value": None, "base64": False}).json()[0]["value"] == "1"

    @pytest.mark.parametrize("members, words", [
        ('"if-match":5', "If-Match"), ('"read":5', "read must"), ('"key":"again"', "duplicate"),
        ('"colour":1', "only op")])
    def test_an_error_names_the_operation(self, node, key, members, words):
        body = f'[{{"op":"put","key":"{key[1:]}","value":"1"}},{{"op":"get","key":"k",{members}}}]'
        detail = node.call("POST", "/v1/batch", body).problem(400)["detail"]
        assert "operations[1]" in detail and words in detail
        assert node.call("GET", key).status == 404

    @pytest.mark.parametrize("mode", ["replicated", "atomic"])
    @pytest.mark.parametrize("members", [{"op": "put", "value": "1"}, {"op": "incr"}])
    def test_a_ttl_of_zero_means_none(self, node, map_path, mode, members):
        assert node.call("PUT", map_path, json.dumps({"mode": mode, "ttl": "1h"})).status == 200
        operation = {"map": map_path.split("/")[-1], **members}
        batch(node, {**operation, "key": "usual"}, {**operation, "key": "lasting", "ttl": 0},
              query="?atomic=true" if mode == "atomic" else "")
        usual, lasting = (node.call("GET", f"{map_path}/{name}") for name in ("usual", "lasting"))
        assert usual.header("kvd-ttl") and (lasting.body, lasting.header("kvd-ttl")) == (b"1", None)


@pytest.mark.parametrize("method, target, body, fields", [
    ("POST", "/k?op=incr", b"5", {}), ("POST", "/k?op=touch&ttl=1m", b"new", {}),
    ("PUT", "/k?ttl=1s&ttl=1h", b"v", {}), ("GET", "/k?read=local&read=linearizable", None, {}),
    ("GET", "/v1/logs/l?from=1&from=2", None, {}), ("GET", "/v1/logs/l?read=linearizable", None, {}),
    ("POST", "/v1/logs/l", b"m", {"If-Match": '"1-1-1"'}), ("DELETE", "/v1/logs/l", None, {"If-None-Match": "*"}),
    ("POST", "/v1/maps/m/k?send=work", b"", {"If-Match": "*"}), ("POST", "/messages", b'{"data":1,"concern":3}', {}),
    ("POST", "/v1/batch?atomic=true", b'{"atomic":false,"operations":[]}', {}),
    ("POST", "/messages?w=3", b'{"data":1,"meta":{"concern":1}}', {}),
    ("GET", "/v1/maps/m", None, {"If-Match": '"1-1-1"'}), ("GET", "/v1/cluster", None, {"If-Match": '"1-1-1"'}),
    ("GET", "/v1/watch?map=m", None, {"If-Match": '"1-1-1"'}), ("POST", "/v1/batch", b"[]", {"If-None-Match": "*"}),
    ("GET", "/v1/logs/l?wait=1s", None, {"Accept": "text/event-stream"}),
    ("PUT", "/v1/maps/m", b'{"ttl":"1s","\\u0074tl":"1h"}', {}),
    ("PUT", "/v1/logs/l", b'{"keep":{"messages":1,"messages":9}}', {}),
    ("PUT", "/v1/logs/l", b'{"keep":{"messages":1},"keep":{"age":"1h"}}', {}),
    ("POST", "/v1/logs/l?split=lines", "one\r\n".encode("utf-16"), {})])
def test_what_cannot_be_honoured_is_refused(node, method, target, body, fields):
    node.call(method, target, body, fields).problem(400)


def test_frames_are_refused_alike(wire, name):
    append_message = 13
    assert wire.one(append_message, name, b"m").status == 201
    assert wire.one(append_message, name, b"m", ttl=1000).status == 400
    assert wire.one(append_message, name, b"m", revision=(1, 1, 1)).status == 400
    assert wire.one(frames.GET, name, returns_old=True).status == 400


def test_a_repeated_removal_of_a_log_keeps_the_new_one(node, key):
    log = "/v1/logs" + key
    for message in (b"old", b"new"):
        assert node.call("POST", log, message).status == 201
        assert node.call("DELETE", log, None, {"Idempotency-Key": "once"}).status == 204
    assert node.call("GET", log + "/1").body == b"new"


class TestHeaderFields:
    def test_the_lines_of_a_condition_are_one_list(self, node, key):
        tag = node.call("PUT", key, b"v").etag
        for first, second in (('"x"', tag), (tag, '"x"')):
            assert with_lines(node, "GET", key, f"If-None-Match: {first}", f"if-none-match: {second}").status == 304
            assert with_lines(node, "GET", key, f"If-Match: {first}", "X: y", f"If-Match: {second}").status == 200
        with_lines(node, "DELETE", key, 'If-Match: "x"', 'If-Match: "y"').problem(412)
        with_lines(node, "DELETE", key, "If-Match:", "If-Match:").problem(400)

    @pytest.mark.parametrize("lines, is_returned", [
        (['Prefer: return = "representation"; a=b'], True), (["Prefer: wait=1", "Prefer: RETURN=representation"], True),
        (["Prefer: return=representation-x"], False), (['Prefer: a="b, return=representation"'], False),
        (["Prefer: return=minimal, return=representation"], False)])
    def test_prefer(self, node, key, lines, is_returned):
        assert node.call("PUT", key, b"old").status == 201
        assert with_lines(node, "DELETE", key, *lines).body == (b"old" if is_returned else b"")

    @pytest.mark.parametrize("lines, is_stream", [
        (["Accept: Text/Event-Stream;q=0.5"], True), (["Accept: a/b", "Accept: text/event-stream"], True),
        (["Accept: text/event-stream; q=0.0, */*"], False), (["Accept: text/event-streams"], False)])
    def test_accept(self, node, lines, is_stream):
        assert with_lines(node, "HEAD", "/v1/logs/l", *lines).header("content-type").startswith("text/") == is_stream

    def test_a_touch_of_a_known_value_gets_304_at_every_node(self, io):
        with nodes(io, 2) as (members, _):
            tag = until(lambda: (put := members[0].call("PUT", "/k?ttl=1m", b"ada")).status < 300 and put.etag, "a PUT")
            for hours, node in enumerate(members, 1):
                answer = node.call("GET", f"/k?touch={hours}h", None, {"If-None-Match": tag})
                assert (answer.status, answer.etag) == (304, tag)
                left = int(node.call("GET", "/k?read=linearizable").header("kvd-ttl")[:-2])
                assert round(left / 3_600_000) == hours
            members[0].call("POST", "/k?op=touch&ttl=1m", b"", {"If-None-Match": tag}).problem(412)


BROWSER = {"User-Agent": "Mozilla/5.0 (X11; Linux x86_64)", "Accept-Language": "en"}


@pytest.mark.parametrize("fields, status", [
    (BROWSER, 403), ({**BROWSER, "Accept-Language": ""}, 403), ({**BROWSER, "Referer": "http://kvd.test:81/"}, 403),
    ({**BROWSER, "Sec-Fetch-Site": "same-site"}, 403), ({**BROWSER, "Referer": "http://kvd.test/page"}, 200),
    ({**BROWSER, "Sec-Fetch-Site": "same-origin"}, 200), ({"User-Agent": "Mozilla/5.0 PowerShell/7"}, 200),
    ({"User-Agent": "node", "Accept-Language": "*"}, 200)])
def test_a_foreign_page_cannot_touch(node, key, fields, status):
    assert node.call("PUT", key, b"v").status == 201
    assert node.call("GET", key + "?touch=1h", None, fields).status == status
    assert (node.call("GET", key).header("kvd-ttl") is not None) == (status == 200)


@pytest.mark.parametrize("media_type, is_sandboxed", [
    ("text/html", True), ("image/svg+xml", True), ("application/xml", True), ("TEXT/HTML; a=b", True),
    ("text/plain", False), ("application/json", False)])
def test_stored_pages_are_sandboxed(node, key, media_type, is_sandboxed):
    for method, target in (("PUT", key), ("POST", "/v1/logs" + key)):
        assert node.call(method, target, b"<p>", {"Content-Type": media_type}).status == 201
    for target in [key] * 4 + [f"/v1/logs{key}/1"]:  # repeated requests take the fast path
        policy = node.call("GET", target).header("content-security-policy")
        assert policy == ("sandbox allow-scripts" if is_sandboxed else None)


def test_a_wait_is_not_counted_as_latency(io):
    def seconds(node):
        metrics = node.call("GET", "/metrics").body.decode()
        return sum(map(float, re.findall(r'duration_seconds_sum\{route="(?:get|log)"\} (\S+)', metrics)))

    with nodes(io, 2) as (members, _):
        connections = [node.connect() for node in members for _ in range(20)]
        for number, connection in enumerate(connections):
            connection.send(request("GET", f"/k{number}?wait=2s" if number % 2 else f"/v1/logs/l{number}?wait=2s"))
        for connection in connections:
            assert connection.response().status in (200, 404)
            connection.close()
        assert sum(map(seconds, members)) < 10  # of 80


class TestText:
    @pytest.mark.parametrize("arguments", [["set", "k", b"caf\xe9"], ["log", "append", "l", b"caf\xe9"]])
    def test_an_argument_that_is_not_utf8_is_refused(self, node, arguments):
        refused = run_kvd(*arguments, environment={"KVD_HTTP": node.url})
        assert refused.returncode == 64 and f"Argument {len(arguments)} is not valid UTF-8" in refused.stderr

    @pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
    def test_lines_are_appended_as_text(self, node, key, encoding):
        lines = [f"{number} café 🙂" for number in range(30_000)]  # several reads of standard input
        text = ("\ufeff" + "\r\n".join(lines)).encode(encoding)
        subprocess.run([BINARY, "log", "append", key[1:], "--node", node.url], input=text, check=True, timeout=60)
        assert run_kvd("log", "tail", key[1:], "--from", "1", "--once", "--node", node.url).stdout.splitlines() == lines

    @pytest.mark.parametrize("text", ["a\n".encode("utf-32"), b"\xff\xfe\x00\xdc\n\x00", b"\xff\xfea"])
    def test_malformed_utf16_is_refused(self, node, key, text):
        refused = subprocess.run([BINARY, "log", "append", key[1:], "--node", node.url], input=text,
                                 capture_output=True, timeout=60)
        assert refused.returncode == 1 and b"UTF-16" in refused.stderr
        assert node.call("GET", "/v1/logs" + key).json()["last"] == 0

    def test_names_stay_names_in_urls(self, node, key):
        for name in ("#x", "?w=1", " HTTP/1.1"):
            assert "A log name" in run_kvd("log", "append", key[1:] + name, "m", "--node", node.url).stderr
        assert node.call("GET", "/v1/logs" + key).json()["last"] == 0
        assert run_kvd("set", f"{node.url}{key} é", "v").returncode == 0
        assert node.call("GET", f"{key}%20%C3%A9").body == b"v"

    def test_a_terminal_gets_control_characters_escaped(self, node, key):
        value = "é\x1b[2J\x9b\t.".encode()
        assert node.call("PUT", key, value).status == 201
        assert run_kvd("get", node.url + key).stdout.encode() == value
        screen, terminal = pty.openpty()
        subprocess.run([BINARY, "get", node.url + key], stdout=terminal, check=True, timeout=20)
        assert os.read(screen, 100).decode() == "é\\u001b[2J\\u009b\t.\r\n"
        os.close(screen)
        os.close(terminal)

    def test_a_quote_before_a_combining_mark_is_escaped_in_metrics(self, start):
        assert 'name="a\\"\u0301"' in start("--name", 'a"\u0301').call("GET", "/metrics").body.decode()
