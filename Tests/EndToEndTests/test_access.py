"""Who may do what: tokens for HTTP and the binary protocol, and pages of other origins."""

import json
import subprocess

import pytest

import frames
from frames import DELETE, LIST
from http1 import request
from node import BINARY, Node, run_kvd, until
from token_files import ADMIN, READER, SECRETS, SHOP, TOKENS, UNKNOWN, WRITER, Files, bearer, write


@pytest.fixture
def files(tmp_path):
    return Files(tmp_path)


@pytest.fixture(scope="module")
def guarded_node(io, tmp_path_factory):
    node = Node(*Files(tmp_path_factory.mktemp("access")).arguments, "--allow-origin", "https://app.example.com",
                "--log-level", "debug", io=io)
    yield node
    node.stop()
    # After all that the tests have sent.
    for secret in SECRETS:
        assert not [line for line in node.lines if secret in line]


@pytest.fixture
def guarded(guarded_node):
    assert guarded_node.call("GET", "/livez").status == 200
    return guarded_node


# A request of each kind, and the least role that may send it.
REQUESTS = [
    ("GET", "/k", None, "read"), ("HEAD", "/k", None, "read"), ("GET", "/k?at=/a", None, "read"),
    ("PUT", "/k", b"1", "write"), ("POST", "/k?op=incr", b"", "write"), ("DELETE", "/k", None, "write"),
    ("PATCH", "/k", b"{}", "write"), ("PUT", "/v1/maps/m/k", b"1", "write"), ("GET", "/v1/maps/m/k", None, "read"),
    ("GET", "/v1/maps/m", None, "read"), ("PUT", "/v1/maps/m", b"{}", "admin"),
    ("POST", "/v1/logs/l", b"1", "write"), ("GET", "/v1/logs/l", None, "read"), ("GET", "/v1/logs/l/1", None, "read"),
    ("PUT", "/v1/logs/l", b"{}", "admin"), ("DELETE", "/v1/logs/l", None, "admin"),
    ("POST", "/messages", b'{"data":1}', "write"), ("GET", "/messages", None, "read"),
    ("POST", "/v1/batch", b"[]", "read"), ("GET", "/v1/cluster", None, "read"), ("GET", "/v1/ring", None, "read"),
    ("GET", "/v1/lost", None, "read"), ("GET", "/metrics", None, "read"), ("POST", "/v1/recover?lost=n", b"", "admin"),
    ("GET", "/v1/nothing", None, "read"), ("GET", "/v1/snapshot", None, "read"),
    ("POST", "/v1/snapshot", b"", "write"),
    ("GET", "/v1/maps", None, "read"), ("GET", "/v1/logs", None, "read"), ("GET", "/v1/usage", None, "read"),
    ("GET", "/v1/top", None, "read"), ("GET", "/v1/log-level", None, "read"),
    ("POST", "/v1/log-level?level=none", b"", "admin"),
]
ROLES = {"read": READER, "write": WRITER, "admin": ADMIN}


class TestTokens:
    @pytest.mark.parametrize("method, target, body, role", REQUESTS)
    def test_each_request_takes_its_role(self, guarded, method, target, body, role):
        for token in (None, UNKNOWN, READER[:-1], READER + "x"):
            answer = guarded.call(method, target, body, bearer(token))
            challenge = 'Bearer realm="kvd"' + (', error="invalid_token"' if token else "")
            assert answer.status == 401 and answer.header("www-authenticate") == challenge, (token, answer)
            if method != "HEAD":
                assert "token" in answer.problem(401)["detail"]
        is_enough = False
        for name, token in ROLES.items():
            is_enough = is_enough or name == role
            answer = guarded.call(method, target, body, bearer(token))
            if is_enough:
                assert answer.status not in (401, 403), (name, answer)
            else:
                assert "role" in answer.problem(403)["detail"]

    @pytest.mark.parametrize("target", ["/", "/livez", "/readyz", "/readyz?verbose", "/health"])
    def test_who_and_how_the_node_is_stays_open(self, guarded, target):
        assert guarded.call("GET", target).status == 200
        assert guarded.call("OPTIONS", target).status == 204

    def test_a_repeated_head_is_good_only_for_what_it_was(self, guarded):
        """Heads that repeat themselves take a short way, which must not lead around the tokens."""
        with guarded.connect() as connection:
            for _ in range(5):
                assert connection.call("GET", "/livez").status == 200
                assert connection.call("GET", "/key").status == 401
            for _ in range(5):
                assert connection.call("PUT", "/key", b"1", bearer(WRITER)).status in (200, 201)
                assert connection.call("GET", "/key", None, bearer(READER)).body == b"1"
                assert connection.call("PUT", "/key", b"2", bearer(READER)).status == 403
                assert connection.call("GET", "/key").status == 401
                assert connection.call("PUT", "/key", b"2").status == 401
                assert connection.call("GET", "/key", None, bearer(UNKNOWN)).status == 401
            for _ in range(5):
                assert connection.call("GET", "/v1/maps/shop-1", None, bearer(SHOP)).status == 200
                assert connection.call("GET", "/v1/maps/shop-1/k", None, bearer(SHOP)).status == 404
                assert connection.call("GET", "/key", None, bearer(SHOP)).status == 403
            for _ in range(5):
                assert connection.call("POST", "/v1/logs/l", b"1", bearer(WRITER)).status == 201
                assert connection.call("POST", "/v1/logs/l", b"1", bearer(READER)).status == 403
                assert connection.call("POST", "/v1/logs/l", b"1").status == 401

    def test_a_large_body_is_refused_before_it_comes(self, guarded):
        with guarded.connect() as connection:
            connection.send(b"PUT /large HTTP/1.1\r\nHost: a\r\nContent-Length: 50000000\r\n"
                            b"Expect: 100-continue\r\n\r\n")
            connection.response().problem(401)
            assert connection.interim == []
        # One that comes whole is taken with the right token.
        assert guarded.call("PUT", "/large", b"x" * 300_000, bearer(WRITER)).status in (200, 201)
        assert len(guarded.call("GET", "/large", None, bearer(READER)).body) == 300_000

    def test_the_scheme_is_written_in_any_way(self, guarded):
        for field in (f"bearer {READER}", f"BEARER   {READER}"):
            assert guarded.call("GET", "/none", None, {"Authorization": field}).status == 404
        for field in (f"Basic {READER}", READER, "Bearer", "Bearer ", f"Bearer{READER}"):
            assert guarded.call("GET", "/none", None, {"Authorization": field}).status == 401


class TestMaps:
    """A token for some maps."""

    def test_is_good_for_these_alone(self, guarded):
        def status(method, target, body=None):
            return guarded.call(method, target, body, bearer(SHOP)).status

        assert status("PUT", "/v1/maps/shop-1/k", b"1") in (200, 201)
        assert status("GET", "/v1/maps/shop-1/k") == status("GET", "/v1/maps/cart-1") == 200
        assert status("POST", "/v1/logs/shop-orders", b"1") == 201
        assert status("GET", "/v1/cluster") == status("GET", "/v1/ring?key=a") == status("GET", "/metrics") == 200
        for target in ("/k", "/v1/maps/default/k", "/v1/maps/shop/k", "/v1/maps/other/k", "/v1/maps/other",
                       "/v1/maps/default", "/v1/logs/orders", "/messages", "/v1/lost", "/v1/watch",
                       "/v1/watch?map=other", "/v1/watch?map=default"):
            assert status("GET", target) == 403, target
        assert status("PUT", "/k", b"1") == status("PUT", "/v1/maps/shop-1", b"{}") == 403

    def test_in_a_batch(self, guarded):
        batch = [{"op": "put", "key": "k", "map": "shop-1", "value": "1"}, {"op": "get", "key": "k"},
                 {"op": "get", "key": "k", "map": "default"}, {"op": "delete", "key": "k", "map": "other"},
                 {"op": "get", "key": "k", "map": "shop-1"}]

        def statuses(token):
            answer = guarded.call("POST", "/v1/batch", json.dumps(batch), bearer(token))
            return [result["status"] // 100 * 100 + (result["status"] == 403) * 3 for result in answer.json()]

        assert statuses(SHOP) == [200, 403, 403, 403, 200]
        assert statuses(READER)[0] == statuses(READER)[3] == 403 and statuses(READER)[4] == 200

    def test_a_stream_of_its_changes(self, guarded):
        with guarded.connect() as connection:
            head = f"Host: a\r\nAuthorization: Bearer {SHOP}\r\n\r\n"
            connection.send(f"GET /v1/watch?map=shop-1 HTTP/1.1\r\n{head}".encode())
            assert connection.head().status == 200


class TestFrames:
    """The binary protocol: the token is in HELLO."""

    def test_wants_a_token(self, guarded):
        for token in (b"", UNKNOWN.encode()):
            with pytest.raises(frames.Closed) as closed:
                guarded.frames(token=token)
            assert closed.value.reason == "noToken" and "--token-file" in closed.value.sentence

    def test_a_reader_may_send_an_atomic_batch_of_gets(self, guarded):
        assert guarded.call("PUT", "/v1/maps/bank", b'{"mode":"atomic"}', bearer(ADMIN)).status == 200
        atomic_batch = 17
        with guarded.frames(token=READER.encode()) as reader:
            for last, status in ((frames.GET, 200), (frames.DELETE, 403)):
                body = b"".join(frames.padded(frames.operation(kind, b"ann")) for kind in (frames.GET, last))
                assert reader.one(atomic_batch, b"ann", body, map_name=b"bank").status == status

    def test_each_operation_takes_its_role(self, guarded):
        with guarded.frames(token=WRITER.encode()) as writer, guarded.frames(token=READER.encode()) as reader:
            assert writer.put(b"framed", b"1").status in (200, 201)
            assert reader.get(b"framed").record.value == b"1"
            refused = reader.put(b"framed", b"2")
            assert refused.status == 403 and "role" in refused.sentence
            assert reader.one(DELETE, b"framed").status == 403
            number = reader.post_long(b"framed", b"x" * 300_000)
            assert reader.results(number, 1)[0].status == 403
            assert reader.get(b"framed").record.value == b"1"
            assert writer.one(15, b"log", b"{}").status == 403  # what a log keeps

    def test_a_token_for_some_maps(self, guarded):
        with guarded.frames(token=SHOP.encode()) as shop:
            assert shop.put(b"k", b"1", map_name=b"shop-1").status in (200, 201)
            assert shop.get(b"k", map_name=b"shop-1").status == 200
            assert shop.get(b"k").status == shop.get(b"k", map_name=b"default").status == 403
            assert shop.put(b"k", b"1", map_name=b"other").status == 403
            assert shop.one(13, b"shop-log", b"1").status == 201 and shop.one(13, b"log", b"1").status == 403
            page = (0, 1024, 0, 10, 1000)
            assert shop.one(LIST, b"/", page=page, map_name=b"shop-1").status == 200
            assert shop.one(LIST, b"/", page=page).status == shop.one(
                12, b"/", page=page, record_kind=2).status == 403

    def test_open_nodes_take_any_token(self, node, name):
        with node.frames(token=b"whatever") as connection:
            assert connection.put(name, b"1").status == 201


class TestNewTokens:
    """The file is read while the node runs."""

    def new(self, node, files, text):
        count = len(node.events_named("--token-file was reloaded"))
        files.replace(text)
        until(lambda: len(node.events_named("--token-file was reloaded")) > count,
              "new tokens are in force")

    @pytest.mark.parametrize("behind", [("/k", READER), ("/k", None), ("/v1/watch", READER), ("/v1/watch", WRITER)])
    def test_a_wait_ends_whatever_is_sent_behind_it(self, start, files, behind):
        node = start(*files.arguments)
        target, token = behind
        with node.connect() as connection:
            connection.send(request("GET", "/secret?wait=1h", None, bearer(WRITER))
                            + request("GET", target, None, bearer(token)))
            self.new(node, files, TOKENS.replace(WRITER, "another-token-0123456789"))
            until(lambda: connection.ended(0.1), "the connection is closed")

    def test_old_ones_end_with_all_that_they_began(self, start, files):
        node = start(*files.arguments, "--cores", "2")
        clients = [node.connect() for _ in range(8)]  # on both cores
        for client in clients:
            for _ in range(3):
                assert client.call("GET", "/k", None, bearer(WRITER)).status == 404
        watcher, log, reader, other = (node.connect() for _ in range(4))
        head = "Host: a\r\nAuthorization: Bearer {}\r\nAccept: text/event-stream\r\n\r\n"
        watcher.send(("GET /v1/watch HTTP/1.1\r\n" + head.format(WRITER)).encode())
        log.send(("GET /v1/logs/l HTTP/1.1\r\n" + head.format(WRITER)).encode())
        other.send(("GET /v1/watch HTTP/1.1\r\n" + head.format(READER)).encode())
        for stream in (watcher, log, other):
            assert stream.head().status == 200
        reader.send(("GET /k?wait=1h HTTP/1.1\r\n" + head.format(WRITER)).encode())
        framed = node.frames(token=WRITER.encode())
        assert framed.get(b"k").status == 404
        self.new(node, files, TOKENS.replace(WRITER, "another-token-0123456789"))
        for client in clients:
            client.call("GET", "/k", None, bearer(WRITER)).problem(401)
            assert client.call("GET", "/k", None, bearer("another-token-0123456789")).status == 404
        for stream in (watcher, log, reader):
            stream.rest()  # to its end
        assert framed.closed().reason == "noToken"
        assert node.call("PUT", "/k", "1", bearer("another-token-0123456789")).status == 201
        until(lambda: b'"key":"k"' in other.buffer or other._fill(), "other streams go on")

    def test_less_than_before(self, start, files):
        node = start(*files.arguments)
        with node.connect() as client, node.frames(token=WRITER.encode()) as framed:
            assert client.call("PUT", "/k", b"1", bearer(WRITER)).status == 201
            assert framed.put(b"k", b"2").status == 200
            self.new(node, files, TOKENS.replace(f"write {WRITER}", f"read {WRITER}"))
            assert client.call("PUT", "/k", b"3", bearer(WRITER)).status == 403
            assert framed.put(b"k", b"4").status == 403
            assert client.call("GET", "/k", None, bearer(WRITER)).body == b"2"

    def test_behind_the_links_of_a_kubernetes_secret(self, start, tmp_path, files):
        for number, text in enumerate([TOKENS, f"read {UNKNOWN}\n"]):
            (tmp_path / f"..{number}").mkdir()
            write(tmp_path / f"..{number}" / "tokens", text)
        (tmp_path / "..data").symlink_to("..0")
        (tmp_path / "link").symlink_to("..data/tokens")
        node = start("--token-file", str(tmp_path / "link"), *files.arguments[2:])
        assert node.call("GET", "/k", None, bearer(UNKNOWN)).status == 401
        (tmp_path / "..new").symlink_to("..1")
        (tmp_path / "..new").rename(tmp_path / "..data")
        until(lambda: node.call("GET", "/k", None, bearer(UNKNOWN)).status == 404, "the new tokens are in force")

    def test_a_bad_file_changes_nothing(self, start, files):
        node = start(*files.arguments)
        files.replace(f"read {UNKNOWN}\nwrites {READER}\n")
        event = until(lambda: [event for event in node.events if "is invalid" in event["message"]], "it is logged")
        assert event[0]["type"] == "ACCESS" and event[0]["level"] == "error" and "line 2" in event[0]["message"]
        files.tokens.unlink()
        until(lambda: [event for event in node.events if "can't be read" in event["message"]], "it is logged")
        assert node.call("GET", "/k", None, bearer(READER)).status == 404
        assert node.call("GET", "/k", None, bearer(UNKNOWN)).status == 401
        assert not [line for line in node.lines for secret in SECRETS if secret in line]


class TestFile:
    """People type it."""

    @pytest.mark.parametrize("text", [
        f"read {READER}", f"\r\n\r\n# a comment\r\nREAD\t{READER}  \r\n", f"\ufeff  read   {READER} # who\n\n",
        f"read {READER}\n".encode("utf-16"), f"admin {ADMIN} *\nread {READER} def* other-*",
    ])
    def test_forms(self, start, files, text):
        write(files.tokens, text)
        assert start(*files.arguments).call("GET", "/k", None, bearer(READER)).status == 404

    @pytest.mark.parametrize("text, word", [
        ("", "no token"), ("# nothing\n", "no token"), (f"\n{READER} read\n", "line 2"), (READER, "line 1"),
        ("read short-word\n", "16 to 256"), (f"read {'x' * 257}\n", "16 to 256"), (f"read {READER}é\n", "letters"),
        (f"read {READER}\n\nwrite {READER}\n", "line 3 repeats the token of line 1"), (f"read {READER} a/b\n", "name"),
        (f"read {READER},{WRITER}", "letters"), ("#" * 300_000, "256 KiB"),
    ])
    def test_mistakes_are_told_without_the_token(self, files, text, word):
        write(files.tokens, text)
        refused = run_kvd("serve", *files.arguments)
        assert refused.returncode == 64 and "--token-file" in refused.stderr and word in refused.stderr, refused.stderr
        assert not any(secret in refused.stderr for secret in (*SECRETS, "short-word"))

    def test_takes_a_key(self, files):
        for words in ([], ["--cluster-key-file", "none"]):
            refused = run_kvd("serve", *files.arguments[:2], *words)
            assert refused.returncode == 64 and "--cluster-key-file" in refused.stderr
        refused = run_kvd("serve", environment={"KVD_TOKEN_FILE": ""})
        assert refused.returncode == 64 and "KVD_TOKEN_FILE is empty" in refused.stderr

    def test_warnings(self, start, files):
        def warned(node, word):
            return [event for event in node.events if event["level"] == "warning" and word in event["message"]]

        assert not warned(start(*files.arguments), "token")
        files.tokens.chmod(0o644)
        node = start(*files.arguments, "--cluster-key-file", "none")
        assert warned(node, "chmod 600") and warned(node, "connect as a node")
        node = start("--allow-origin", "*")
        assert warned(node, "any web page")
        assert len([event for event in node.events if event.get("type") == "ACCESS"]) == 1


class TestOrigins:
    """Pages that a browser shows."""

    OWN = ({"Origin": "http://kvd.test"}, {"Origin": "HTTPS://KVD.test:443"},
           {"Origin": "https://kv.example.com", "X-Forwarded-Host": "kv.example.com, inner"})
    OTHER = ("http://kvd.test:8080", "https://evil.example.com", "null", "http://kvd.test.evil.example.com", "kvd.test")

    def test_of_others_write_nothing(self, node, key):
        for origin in self.OTHER:
            for method, target in (("PUT", key), ("POST", key), ("DELETE", key), ("PATCH", key), ("POST", "/v1/batch"),
                                   ("POST", "/v1/logs/l"), ("PUT", "/v1/maps/m"), ("POST", "/v1/recover?lost=a")):
                answer = node.call(method, target, b"1", {"Origin": origin, "Content-Type": "text/plain"})
                assert "--allow-origin" in answer.problem(403)["detail"]
                assert answer.header("access-control-allow-origin") is None
            assert node.call("GET", key, None, {"Origin": origin}).status == 404
            asked = node.call("OPTIONS", key, None, {"Origin": origin, "Access-Control-Request-Method": "PUT"})
            assert asked.status == 204 and asked.header("access-control-allow-origin") is None

    def test_of_the_node_write(self, node, key):
        for fields in self.OWN:
            for _ in range(3):
                answer = node.call("PUT", key, b"1", fields)
                assert answer.status in (200, 201) and answer.header("access-control-allow-origin") is None
        # What a browser repeats doesn't open a short way for others.
        assert node.call("PUT", key, b"1", {"Origin": self.OTHER[0]}).status == 403

    @pytest.mark.parametrize("options", [(), ("--cores", "1"), ("--log-level", "debug")])
    def test_that_are_allowed_get_their_headers_on_every_path(self, start, options):
        page = {"Origin": "https://app.example.com"}
        node = start("--allow-origin", page["Origin"], *options)
        # Repeated, since a connection's first request never takes the fast path.
        for method, target, body in 3 * [("PUT", "/k", b"1"), ("POST", "/k", b"1"), ("GET", "/k", None),
                                         ("PUT", "/v1/maps/m/k", b"1"), ("GET", "/v1/maps/m/k", None)]:
            answer = node.call(method, target, body, page)
            assert answer.status < 300 and answer.header("access-control-allow-origin"), (method, target)
        asked = node.call("OPTIONS", "/k", None, {**page, "Access-Control-Request-Method": "PUT"})
        assert {"prefer", "cache-control", "range", "if-range", "content-encoding"} <= set(
            asked.header("access-control-allow-headers").lower().split(", "))

    def test_that_are_allowed_write_and_read(self, guarded):
        page = {"Origin": "https://app.example.com"}
        asked = guarded.call("OPTIONS", "/page", None, {
            **page, "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "authorization"})
        assert asked.status == 204 and asked.header("access-control-allow-origin") in ("*", page["Origin"])
        assert "PUT" in asked.header("access-control-allow-methods")
        assert "authorization" in asked.header("access-control-allow-headers").lower()
        for method, body in (("PUT", b"1"), ("GET", None), ("DELETE", None), ("GET", None)):
            answer = guarded.call(method, "/page", body, {**page, **bearer(WRITER)})
            assert answer.status < 300 or method == "GET"
            assert answer.header("access-control-allow-origin") and answer.header("vary") == "Origin"
            assert {"ETag", "Content-Range", "Kvd-Handler"} <= set(
                answer.header("access-control-expose-headers").split(", "))
        answer = guarded.call("GET", "/page", None, page)
        assert answer.problem(401) and answer.header("access-control-allow-origin")
        # The next request of the connection is somebody else's.
        answer = guarded.call("GET", "/page", None, bearer(WRITER))
        assert answer.status == 404 and answer.header("access-control-allow-origin") is None
        assert guarded.call("PUT", "/page", b"1", {"Origin": self.OTHER[1], **bearer(WRITER)}).status == 403

    @pytest.mark.parametrize("origin", ["app.example.com", "https://app.example.com/page", "https://"])
    def test_wrong_ones(self, origin):
        refused = run_kvd("serve", "--allow-origin", origin)
        assert refused.returncode == 64 and "https://app.example.com" in refused.stderr


class TestSession:
    """Pages of the node keep the token in a cookie."""

    def test_signs_in_and_out(self, guarded):
        guarded.call("POST", "/v1/session").problem(401)
        guarded.call("POST", "/v1/session", None, bearer(UNKNOWN)).problem(401)
        assert guarded.call("GET", "/v1/session").status == 405
        answer = guarded.call("POST", "/v1/session", None, bearer(ADMIN, Origin="http://kvd.test"))
        assert answer.status == 204
        cookie, *attributes = answer.header("set-cookie").split("; ")
        assert ADMIN not in cookie
        session = cookie.partition("=")[2]
        expiry, _, code = session.partition(":")
        assert guarded.call("GET", "/cookie", None, bearer(session)).status == 401
        prolonged = {"Cookie": f"kvd-token={int(expiry, 16) + 1:x}:{code}"}
        assert guarded.call("GET", "/cookie", None, prolonged).status == 401
        assert sorted(attributes) == ["HttpOnly", "Path=/", "SameSite=Strict"]
        for fields in ({"Cookie": cookie}, {"Cookie": f"a=b; {cookie}; c=d"},
                       {"Cookie": cookie, "Authorization": "Basic of-the-proxy"}):
            assert guarded.call("PUT", "/cookie", b"1", fields).status in (200, 201)
            assert guarded.call("GET", "/cookie", None, fields).status == 200
        assert guarded.call("GET", "/cookie", None, {"Cookie": "a=b"}).status == 401
        # What somebody stored isn't shown as a page with the visitor's rights.
        page = {"Cookie": cookie, "Accept": "text/html,application/xhtml+xml"}
        assert guarded.call("GET", "/cookie", None, page).status == 401
        foreign = {"Cookie": cookie, "Origin": "https://evil.example.com"}
        assert guarded.call("PUT", "/cookie", b"1", foreign).status == 403
        for origin, status in (("https://app.example.com", 401), ("http://kvd.test", 200)):
            assert guarded.call("PUT", "/cookie", b"1", {"Cookie": cookie, "Origin": origin}).status == status
        answer = guarded.call("POST", "/v1/session", None, bearer(ADMIN, Origin="https://kvd.test"))
        assert "; Secure" in answer.header("set-cookie")
        assert "Max-Age=0" in guarded.call("DELETE", "/v1/session").header("set-cookie")


class TestCommands:
    def test_send_a_token(self, guarded, tmp_path):
        address = guarded.url.removeprefix("http://")
        alone = write(tmp_path / "token", ADMIN + "\n")
        for environment, words in (({"KVD_TOKEN": ADMIN}, []), ({}, ["--token-file", alone]),
                                   ({"KVD_TOKEN_FILE": write(tmp_path / "all", TOKENS)}, [])):
            environment = {"KVD_HTTP": address, **environment}

            def run(*arguments, environment=environment, words=words):
                result = run_kvd(*arguments, *words, environment=environment)
                assert result.returncode == 0, result
                return result.stdout

            run("set", "command", "1")
            assert run("get", "command") == "1"
            run("del", "command")
            assert "PARTITIONS" in run("ls")
            run("log", "append", "command", "1")
            assert "not waiting for lost nodes" in run("recover")
            peer = "kvd://127.0.0.1:%d" % guarded.peer_address[1]
            for url in (guarded.url, peer):
                assert "200" in run("bench", "--url", url, "--records", "100", "--connections", "1", "--fill",
                                    "--workload", "put")
        refused = run_kvd("get", "command", environment={"KVD_HTTP": address})
        assert refused.returncode == 1 and "Bearer" in refused.stderr
        refused = run_kvd("get", "command", environment={"KVD_HTTP": address, "KVD_TOKEN": "a\r\nb"})
        assert refused.returncode == 1 and "letters" in refused.stderr

    def test_health_needs_none(self, files):
        # In namespaces of its own: the command asks the first node among all processes that it sees.
        alone = ["unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc"]
        if subprocess.run([*alone, "true"], capture_output=True).returncode:
            pytest.skip("no namespaces of processes and networks can be made here")
        script = """
          ip link set lo up
          "$0" "$@" --memory 64MiB --cores 1 &
          for _ in {1..200}; do "$0" health && exit; sleep 0.05; done
          exit 1"""
        done = subprocess.run([*alone, "bash", "-c", script, BINARY, *files.arguments], capture_output=True, timeout=60)
        assert done.returncode == 0, done


def test_secrets_are_shown_nowhere(guarded):
    for target in ("/", "/health", "/readyz?verbose", "/metrics", "/v1/cluster", "/v1/cluster?data", "/v1/ring"):
        answer = guarded.call("GET", target, None, bearer(ADMIN))
        assert answer.status == 200 and not [secret for secret in SECRETS if secret.encode() in answer.body], target
