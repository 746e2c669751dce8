"""The page that browsers get for `GET /`: who gets it, and what it does in a real browser with real nodes."""

import base64
import hashlib
import json
import re
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote

import pytest
import requests

from browser import browser, quoted
from node import Node, free_port, until
from streams import nodes

BROWSER = {"Accept": "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"}


class TestRequests:
    @pytest.mark.parametrize("accept", [None, "*/*", "application/json", "text/html, */*", "image/png"])
    def test_programs_get_json(self, node, accept):
        answer = node.call("GET", "/", headers={"Accept": accept} if accept else {})
        assert (answer.status, answer.header("content-type")) == (200, "application/json")
        assert answer.header("vary") == "Accept" and answer.json()["node"]["state"] == "active"

    def test_browsers_get_a_page(self, node):
        page = node.call("GET", "/", headers=BROWSER)
        assert (page.status, page.header("content-type")) == (200, "text/html; charset=utf-8")
        assert page.header("vary") == "Accept" and page.header("cache-control") == "no-cache"
        assert page.header("x-content-type-options") == "nosniff" and page.header("referrer-policy") == "no-referrer"
        assert page.body.startswith(b"<!doctype html>") and page.body.endswith(b"</html>\n")
        head = node.call("HEAD", "/", headers=BROWSER)
        assert (head.status, head.body) == (200, b"")
        assert head.header("content-length") == str(len(page.body)) and head.header("etag") == page.header("etag")

    def test_a_page_is_sent_once(self, node):
        tag = node.call("GET", "/", headers=BROWSER).header("etag")
        for known, status in [(tag, 304), (f'W/{tag}, "x"', 304), ("*", 304), ('"x"', 200)]:
            answer = node.call("GET", "/", headers={**BROWSER, "If-None-Match": known})
            assert answer.status == status and answer.header("etag") == tag
            assert (answer.body == b"") == (status == 304)
        # The tag is the page's: the JSON has none.
        assert node.call("GET", "/", headers={"If-None-Match": tag}).status == 200

    def test_the_policy_permits_the_page_alone(self, node):
        page = node.call("GET", "/", headers=BROWSER)
        policy = dict(rule.split(" ", 1) for rule in page.header("content-security-policy").split("; "))
        assert policy["default-src"] == policy["frame-ancestors"] == "'none'" and policy["connect-src"] == "'self'"
        for name in ("script", "style"):
            [text] = re.findall(rf"<{name}[^>]*>(.*?)</{name}>".encode(), page.body, re.DOTALL)
            digest = base64.b64encode(hashlib.sha256(text).digest()).decode()
            assert policy[f"{name}-src"] == f"'sha256-{digest}'"
        # Nothing is loaded from elsewhere, and no text becomes markup.
        assert not re.search(rb"https?://(?!www\.w3\.org/2000/svg)[\w.]", page.body)
        assert not re.search(rb"innerHTML|outerHTML|insertAdjacentHTML|document\.write", page.body)


@pytest.mark.extended
class TestCluster:
    def test_it_shows_that_a_node_was_killed(self):
        with nodes("auto", 3) as (all, _), browser() as page:
            page.open(all[0].url)
            until(lambda: page.text("#health") == "Healthy", "all is well", 20)
            assert rows(page) == {"n1": "active", "n2": "active", "n3": "active"}
            assert page.text("#ring-number") == "1,024"
            all[2].process.kill()
            until(lambda: rows(page)["n3"] == "down", "it is shown", 20)
            assert page.text("#health") == "Degraded" and page.text("#ring-words") == "under-replicated"
            # Then the one that the page came from.
            all[0].process.kill()
            until(lambda: "n1 isn’t responding" in page.text("#silence"), "the page says so", 20)
            assert page.run("return document.querySelector('#silence a').href") == all[1].url + "/"
            page.errors()

    def test_it_shows_the_memory_and_traffic_of_every_node(self):
        with nodes("auto", 3) as (all, _), browser() as page:
            page.open(all[0].url)
            until(lambda: texts(page, "#nodes .traffic") == ["0"] * 3, "two readings", 20)
            assert len([text for text in texts(page, "#nodes .memory") if re.fullmatch(r"\d.* of 64 MiB", text)]) == 3

            def is_busy():
                all[2].call("GET", "/nothing")
                return texts(page, "#nodes .traffic")[2] not in ("0", "–")
            until(is_busy, "the requests to n3 are shown", 20)

    def test_it_goes_on_when_its_node_is_back(self):
        port = free_port()
        with browser() as page:
            node = Node("--http", f"127.0.0.1:{port}", "--name", "first")
            page.open(node.url)
            until(lambda: page.text("#own-name") == "first", "the page works", 20)
            node.stop()
            until(lambda: page.text("#health") == "No connection", "the page misses it", 20)
            node = Node("--http", f"127.0.0.1:{port}", "--name", "second")
            until(lambda: page.text("#own-name") == "second", "the page goes on", 20)
            until(lambda: page.text("#health") == "Healthy", "all is well", 20)
            page.errors()
            node.stop()

    def test_it_plots_what_clients_ask(self, page, lone):
        until(lambda: page.text("#numbers"), "the first numbers", 20)
        for _ in range(200):
            lone.call("GET", "/nothing")
        label = "return document.querySelector(arguments[0]).getAttribute('aria-label')"
        until(lambda: re.search(r"Reads [1-9]", page.run(label, "#rate svg.plot-area") or ""), "the reads", 20)
        assert re.search(r"Median [\d.]+ µs", page.run(label, "#latency svg.plot-area"))


def texts(page, selector):
    return page.run("return [...document.querySelectorAll(arguments[0])].map((one) => one.textContent)", selector)


def rows(page):
    """The state of each node."""
    return page.run("""return Object.fromEntries([...document.querySelectorAll('#nodes tbody tr')].map(
        (row) => [row.querySelector('strong, a').textContent, row.querySelector('.state').textContent]))""")


@pytest.fixture(scope="module")
def lone():
    node = Node("--name", "<b>lone</b>", memory="256MiB")
    yield node
    node.stop()


@pytest.fixture(scope="module")
def shared_page():
    with browser() as page:
        yield page


@pytest.fixture
def page(shared_page, lone):
    shared_page.open(lone.url)
    yield shared_page
    # No error is expected but those of requests that the server refuses.
    assert [error for error in shared_page.errors() if "status of 4" not in error] == []


def put(node, map, key, value, **headers):
    path = f"/v1/maps/{map}/{quote(key, safe='')}"
    assert node.call("PUT", path, value, {name.replace("_", "-"): text for name, text in headers.items()}).status < 300
    return path


def find(page, map, prefix=""):
    page.click("#keys-link")
    page.type("#map", map)
    page.type("#prefix", prefix)
    page.click("#find .main")


def choose(page, key):
    page.click(f"button.key[data-key={quoted(key)}]")
    is_shown = "return !document.querySelector('.loading') && document.querySelector('#entry form') !== null"
    until(lambda: page.run(is_shown), "the value is shown", 20)


@pytest.mark.extended
class TestKeys:
    ODD = ["a/../b", "100% #1 & more?", "<img src=x onerror=document.title=1>", "日本語 ключ", "'\"`${x}", "+ +"]

    def test_users_text_stays_text(self, page, lone):
        for key in self.ODD:
            put(lone, "odd", key, f"<script>document.title=1</script>{key}", Content_Type="text/html")
        find(page, "odd")
        for key in self.ODD:
            choose(page, key)
            until(lambda: page.run("return document.querySelector('#value').value").endswith(key), "its value", 20)
        assert page.run("return document.querySelectorAll('main img, main script, main b').length") == 0
        assert page.run("return document.title").startswith("<b>lone</b>")

    def test_pages_and_prefixes(self, page, lone):
        for number in range(150):
            put(lone, "many", f"{'ab'[number % 2]}{number}", "")
        find(page, "many")
        until(lambda: page.text("#list-status") == "First 100 of 150 keys", "a page", 20)
        assert texts(page, "#list .key") == sorted(f"{'ab'[number % 2]}{number}" for number in range(150))[:100]
        page.click("#more")
        until(lambda: page.text("#list-status") == "150 keys", "all keys", 20)
        find(page, "many", "a1")
        until(lambda: page.text("#list-status") == "30 keys", "those that begin so", 20)

    def test_nobodys_change_is_overwritten_unseen(self, page, lone):
        path = put(lone, "shared", "plan", "first", Content_Type="text/plain")
        find(page, "shared")
        choose(page, "plan")
        lone.call("PUT", path, "theirs")
        page.type("#value", "mine")
        page.click(".editor .main")
        until(lambda: "another client has changed" in page.text(".editor .problem"), "the conflict is shown", 20)
        assert "theirs" in page.text(".editor .problem") and lone.call("GET", path).body == b"theirs"
        page.click(".editor .main")
        until(lambda: lone.call("GET", path).body == b"mine", "the user has seen it", 20)
        until(lambda: page.text("#entry-notice") == "Saved.", "the page says so", 20)
        page.click(".danger")
        page.click(".deletion .danger")
        until(lambda: lone.call("GET", path).status == 404, "it is deleted", 20)

    def test_a_change_keeps_type_and_time_to_live(self, page, lone):
        path = "/v1/maps/lives/session"
        assert lone.call("PUT", path + "?ttl=1h", "{}", {"Content-Type": "application/json"}).status == 201
        find(page, "lives")
        choose(page, "session")
        page.type("#value", "[]")
        page.click(".editor .main")
        until(lambda: lone.call("GET", path).body == b"[]", "it is saved", 20)
        answer = lone.call("GET", path)
        assert answer.header("content-type") == "application/json"
        assert 0 < int(answer.header("kvd-ttl")[:-2]) <= 3_600_000

    def test_a_new_key(self, page, lone):
        find(page, "fresh")
        page.click("#new")
        page.type("#new-key", "a b/c")
        page.type("#value", "höher")
        page.click(".editor .main")
        until(lambda: lone.call("GET", "/v1/maps/fresh/a%20b%2Fc").body == "höher".encode(), "it is stored", 20)

    def test_a_large_map_is_sorted_counted_and_deleted_by_prefix(self, page):
        node = Node("--cores", "1", limits={"listingSlots": 512})
        try:
            for start in range(0, 30_000, 10_000):
                puts = [{"op": "put", "key": f"k{number}", "value": ""} for number in range(start, start + 10_000)]
                assert node.call("POST", "/v1/batch", json.dumps(puts)).status == 200
            page.open(node.url + "/#keys")
            until(lambda: page.text("#list-status") == "First 100 of 30,000 keys", "the count", 20)
            assert texts(page, "#list .key") == sorted(f"k{number}" for number in range(30_000))[:100]
            until(lambda: re.search(r"Index on all nodes\s*\d", texts(page, "#map-facts")[0]), "the index's size", 20)
            find(page, "default", "k1")
            until(lambda: page.text("#list-status") == "First 100 of 11,111 keys", "the count of the prefix", 20)
            page.click("#delete-prefix")
            page.click(".prefix-deletion .danger")
            until(lambda: page.text("#entry") == "Deleted 11,111 keys.", "all pages are deleted", 20)
        finally:
            page.open("about:blank")
            node.stop()

    def test_only_a_listed_and_confirmed_prefix_is_deleted(self, page, lone):
        paths = [put(lone, "pruned", key, "") for key in ("a&#+1", "a&#+2", "ab")]
        find(page, "pruned")
        until(lambda: page.text("#list-status") == "3 keys", "all keys", 20)
        assert page.run("return document.querySelector('#delete-prefix').hidden")
        find(page, "pruned", "a&#+")
        page.click("#delete-prefix")
        page.click(".prefix-deletion button:not(.danger)")
        assert [lone.call("GET", path).status for path in paths] == [200, 200, 200]
        page.type("#prefix", "a")
        page.click("#delete-prefix")
        assert page.text(".prefix-deletion strong") == "a&#+"
        page.click(".prefix-deletion .danger")
        until(lambda: page.text("#list-status") == "No keys", "the list is reloaded", 20)
        assert [lone.call("GET", path).status for path in paths] == [404, 404, 200]

    def test_maps_are_offered_with_their_settings(self, page, lone):
        assert lone.call("PUT", "/v1/maps/offered", '{"ttl":"2h","mode":"atomic"}').status == 200
        put(lone, "offered", "only", "1")
        page.click("#keys-link")
        page.click("#maps a[title=offered]")
        until(lambda: texts(page, "#map-facts dd")[:3] == ["1", "atomic", "2h"], "its settings", 20)
        until(lambda: texts(page, "#list .key") == ["only"], "its keys", 20)

    def test_each_view_has_a_url(self, page, lone):
        key = "a&b=c #?+%41"
        put(lone, "linked", key, "found")
        put(lone, "linked", "other", "")
        find(page, "linked", "a")
        choose(page, key)
        url = page.run("return location.href")
        page.click("#cluster-link")
        page.find("#nodes")
        page.run("history.back()")
        page.find("#value")
        page.open("about:blank")
        page.open(url)
        page.find("#value")
        assert page.run("return document.querySelector('#value').value") == "found"
        until(lambda: texts(page, "#list .key") == [key], "the keys with the prefix", 20)

    def test_json_is_formatted_without_changing_it(self, page, lone):
        stored = r'{"id":12345678901234567890,"price":1.50,"tags":[],"note":"a, \"b\": {c}"}'
        path = put(lone, "json", "exact", stored)
        find(page, "json")
        choose(page, "exact")
        shown = page.run("return document.querySelector('#value').value")
        assert shown.splitlines() == [
            "{", '  "id": 12345678901234567890,', '  "price": 1.50,', '  "tags": [],',
            r'  "note": "a, \"b\": {c}"', "}"]
        page.type("#value", shown.replace("1.50", "2.50"))
        page.click(".editor .main")
        until(lambda: lone.call("GET", path).body.decode() == stored.replace("1.50", "2.50"), "it stays compact", 20)

    @pytest.mark.parametrize("value, content_type", [("1", "application/json"), ("{}", "text/plain")])
    def test_invalid_json_is_saved_only_after_a_warning(self, page, lone, value, content_type):
        path = put(lone, "json", "checked", value, Content_Type=content_type)
        find(page, "json")
        choose(page, "checked")
        page.type("#value", '{"a":')
        page.click(".editor .main")
        until(lambda: "isn’t valid JSON" in page.text(".editor .problem"), "the warning", 20)
        assert lone.call("GET", path).body.decode() == value
        page.click(".editor .problem button")
        until(lambda: lone.call("GET", path).body == b'{"a":', "it is saved", 20)

    def test_a_new_key_warns_of_invalid_json_and_of_an_existing_key(self, page, lone):
        path = put(lone, "created", "taken", "old")
        find(page, "created")
        page.click("#new")
        page.type("#new-key", "taken")
        page.type("#value", '{"a":')
        page.click(".editor .main")
        until(lambda: "isn’t valid JSON" in page.text(".editor .problem"), "the warning", 20)
        page.click(".editor .problem button")
        until(lambda: "already exists" in page.text(".editor .problem"), "the conflict", 20)
        assert lone.call("GET", path).body == b"old"

    def test_a_permanent_key_gets_the_time_to_live_of_its_map_only_after_a_warning(self, page, lone):
        path = put(lone, "expiring", "permanent", "old")
        assert lone.call("PUT", "/v1/maps/expiring", '{"ttl":"1h"}').status < 300
        find(page, "expiring")
        choose(page, "permanent")
        page.type("#value", "new")
        page.click(".editor .main")
        until(lambda: "would expire after 1h" in page.text(".editor .problem"), "the warning", 20)
        assert lone.call("GET", path).body == b"old"
        page.click(".editor .problem button")
        until(lambda: lone.call("GET", path).body == b"new", "it is saved", 20)

    def test_large_and_binary_values(self, page, lone):
        put(lone, "big", "binary", bytes(range(256)))
        put(lone, "big", "huge", b"0123456789" * 1_000_000, Content_Type="text/plain")
        find(page, "big")
        choose(page, "binary")
        until(lambda: "0040  40 41 42 43" in page.text("#entry pre"), "its bytes", 20)
        choose(page, "huge")
        until(lambda: page.text("#entry pre").startswith("0123456789"), "its beginning", 20)
        assert "10 MB" in page.text("#entry") and len(page.text("#entry pre")) <= 4096

    def test_watching(self, page, lone):
        find(page, "live", "a")
        page.click("#watch")
        until(lambda: page.text("#list-status") == "Waiting for changes…", "it is connected", 20)
        path = put(lone, "live", "a<b>", "1")
        put(lone, "live", "b", "not watched")
        lone.call("DELETE", path)
        words = "return [...document.querySelectorAll('.change')].map((item) => item.innerText.split('\\n')[0])"
        until(lambda: page.run(words)[:1] == ["deleted"], "the last change is on top", 20)
        assert "a<b>" in page.text("#list") and "not watched" not in page.text("#list")


@pytest.mark.extended
class TestLogs:
    def test_a_log_is_offered_and_followed(self, page, lone):
        path = "/v1/logs/followed"
        lone.call("PUT", path, '{"keep":{"messages":5000}}')
        lone.call("POST", path, '{"id":12345678901234567890}', {"Content-Type": "application/json"})
        page.click("#logs-link")
        page.click("#logs a[title=followed]")
        until(lambda: texts(page, ".message") == ['{"id":12345678901234567890}'], "the old message", 20)
        assert "5,000 messages" in page.text("#log-facts") and page.run("return location.hash") == "#logs?log=followed"
        lone.call("POST", path, "<b>new</b>")
        until(lambda: texts(page, ".message")[0] == "<b>new</b>", "the new message is on top", 20)

        page.click("#pause")
        lone.call("POST", path + "?split=lines", "".join(f"line {number}\n" for number in range(1000)))
        until(lambda: "1,002" in page.text("#log-facts"), "the size is updated", 20)
        assert len(texts(page, ".message")) == 2
        page.click("#pause")
        until(lambda: texts(page, ".message")[0] == "line 999", "it catches up", 20)
        assert texts(page, ".gap") == ["800 skipped"]

        lone.call("DELETE", path)
        lone.call("POST", path, "again")
        until(lambda: texts(page, ".message")[0] == "again", "the restarted log", 20)
        assert texts(page, ".gap")[0] == "The log has restarted."


class Guard(ThreadingHTTPServer):
    """A node that wants a token: `POST /v1/session` answers it with a cookie, without which all but the page is
    refused."""

    def __init__(self, node):
        guard = self

        class Handler(BaseHTTPRequestHandler):
            def answer(self, status, body=b"", **headers):
                self.send_response(status)
                for name, value in headers.items():
                    self.send_header(name.replace("_", "-"), value)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def do_POST(self):
                if self.path == "/v1/session" and self.headers["Authorization"] == "Bearer s3cret":
                    self.answer(204, Set_Cookie="kvd-session=1; HttpOnly; SameSite=Strict; Path=/")
                else:
                    self.answer(401, b'{"detail":"no"}')

            def do_DELETE(self):
                self.answer(204, Set_Cookie="kvd-session=; Max-Age=0; Path=/")

            def do_GET(self):
                if self.path != "/" and "kvd-session=1" not in (self.headers["Cookie"] or ""):
                    return self.answer(401, b'{"detail":"A token is needed."}')
                if self.path.startswith(("/v1/maps/secret", "/v1/maps/default")):
                    return self.answer(403, b'{"detail":"It is for other maps."}')
                answer = requests.get(node.url + self.path, headers={"Accept": self.headers["Accept"]}, timeout=10)
                self.answer(answer.status_code, answer.content, Content_Type=answer.headers["Content-Type"])

            def log_message(self, *_):
                pass

        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=guard.serve_forever, daemon=True).start()


@pytest.mark.extended
def test_signing_in_and_out(lone, shared_page):
    guard = Guard(lone)
    page = shared_page
    try:
        page.open(f"http://127.0.0.1:{guard.server_port}")
        page.type("#token", "wrong")
        page.click("#sign-in button")
        until(lambda: page.text("#sign-in-problem") == "This token is invalid.", "it is refused", 20)
        page.type("#token", "s3cret")
        page.click("#sign-in button")
        until(lambda: page.text("#health") == "Healthy", "the page works", 20)
        page.click("#keys-link")
        until(lambda: page.text("#list-status") == "Choose a map.", "the default map is no error", 20)
        find(page, "secret")
        until(lambda: page.text("#list-status") == "Access denied. It is for other maps.", "403", 20)
        page.click("#sign-out")
        page.find("#sign-in")
    finally:
        guard.shutdown()
        page.errors()


@pytest.mark.extended
def test_zones_are_shown_and_links_keep_the_scheme(lone, shared_page, tmp_path):
    """A TLS proxy adds a member with a zone to the node's cluster."""
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            answer = requests.get(lone.url + self.path, headers={"Accept": self.headers["Accept"]}, timeout=10)
            body = answer.content
            if self.path == "/v1/cluster":
                cluster = answer.json()
                other = {"name": "other", "id": "1", "http": "127.0.0.1:1", "zone": "eu-1b"}
                cluster["members"].append({**cluster["members"][0], **other})
                body = json.dumps(cluster).encode()
            self.send_response(answer.status_code)
            self.send_header("Content-Type", answer.headers["Content-Type"])
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    shared_page.open(lone.url)
    shared_page.find("#nodes .state")
    assert "Zone" not in shared_page.text("#nodes")
    key, certificate = tmp_path / "key", tmp_path / "certificate"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost",
                    "-keyout", key, "-out", certificate], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as proxy:
        proxy.socket = context.wrap_socket(proxy.socket, server_side=True)
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            shared_page.open(f"https://127.0.0.1:{proxy.server_port}")
            shared_page.find("#zone-column")
            assert texts(shared_page, "#nodes .zone") == ["–", "eu-1b"]
            assert shared_page.run("return document.querySelector('#nodes a').href") == "https://127.0.0.1:1/"
        finally:
            shared_page.open("about:blank")
            proxy.shutdown()
