"""TLS for clients, on both ports of one node."""

import random
import resource
import selectors
import shutil
import socket
import ssl
import subprocess
import time
from types import SimpleNamespace

import pytest
import requests
from prometheus_client.parser import text_string_to_metric_families

import timing
from browser import browser
from certificates import Authority, frames, https, metrics, openssl
from frames import Closed as FramesClosed
from http1 import Closed, request
from node import Node, own_cluster, run_kvd, until
from streams import Events, nodes

EXPIRY = 'kvd_tls_certificate_expiry_timestamp_seconds{certificate="%s"}'


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def identity(authority):
    """Signed by an intermediate authority, so the node must send a chain."""
    return Authority(authority.folder, parent=authority).issue()


@pytest.fixture(scope="module")
def shared_node(io, identity):
    node = Node(*identity.options, "--cores", "2", io=io)
    yield node
    node.stop()


@pytest.fixture
def client(node, authority):
    with https(node, authority.context()) as connection:
        yield connection


@pytest.fixture
def cluster_key(tmp_path):
    (tmp_path / "cluster.key").write_text("the key of this cluster")
    return ["--cluster-key-file", str(tmp_path / "cluster.key")]


def until_logged(node, text):
    until(lambda: any(text in line for line in node.lines), f"the log says {text!r}")


def client_hello(context):
    output = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), output, server_hostname="localhost").do_handshake()
    return output.read()


@pytest.mark.both_backends
def test_curl_requests_and_openssl_are_served(node, authority, key):
    url = f"https://localhost:{node.address[1]}{key}"
    subprocess.run(["curl", "-sSf", "--noproxy", "*", "--cacert", authority.cert, "-XPUT", "-dsecret", url], check=True)
    assert requests.get(url, verify=authority.cert, timeout=20).text == "secret"
    result = subprocess.run(
        ["openssl", "s_client", "-connect", "%s:%d" % node.address, "-CAfile", authority.cert, "-verify_return_error",
         "-alpn", "h2,http/1.1", "-ign_eof"],
        input=request("GET", key, headers={"Connection": "close"}), capture_output=True, timeout=20)
    for text in (b"TLSv1.3", b"ALPN protocol: http/1.1", b"Verify return code: 0", b"\r\n\r\nsecret"):
        assert text in result.stdout, result
    assert result.returncode == 0, result


@pytest.mark.parametrize("offered, chosen", [("P-384:X25519", "X25519"), ("P-384", "secp384r1")])
def test_the_cheapest_key_exchange_is_chosen(node, offered, chosen):
    result = subprocess.run(["openssl", "s_client", "-connect", "%s:%d" % node.address, "-groups", offered],
                            input="", capture_output=True, text=True, timeout=20)
    assert chosen in next(line for line in result.stdout.splitlines() if "Temp Key" in line)


@pytest.mark.both_backends
@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_values_of_all_sizes_pass_both_ports(node, authority, key, version):
    context = authority.context(version=version)
    with https(node, context) as http, frames(node, context) as binary:
        for size in (0, 1, 16_300, 16_384, 65_536, 65_537, 300_000, 9 << 20):
            value = random.Random(size).randbytes(size)
            assert http.call("PUT", key, value).status in (200, 201)
            assert binary.get(key[1:].encode()).record.value == value
            number = binary.post_long(key[1:].encode(), value[::-1]) if size > 65_536 else None
            assert number is None or binary.results(number, 1)[0].status == 200
            assert http.call("GET", key).body == (value[::-1] if number else value)


@pytest.mark.both_backends
def test_a_slow_reader_causes_back_pressure_and_loses_nothing(node, client, authority, key):
    value = random.Random(1).randbytes(100_000)
    assert client.call("PUT", key, value).status == 201
    before = metrics(client)["kvd_sent_bytes_total"]
    with https(node, authority.context(), receive_buffer=8192) as slow:
        slow.send(request("GET", key) * 500)
        assert slow.response().body == value
        # Each of these takes a turn of every core, in which it would send more if it could.
        sent = [metrics(client)["kvd_sent_bytes_total"] - before for _ in range(30)]
        assert sent[-1] < 15e6
        assert all(slow.response().body == value for _ in range(499))


@pytest.mark.both_backends
def test_a_stream_delivers_each_message_at_once(node, client, authority):
    path = f"/v1/logs/{own_cluster()}"
    assert client.call("POST", path, b"0").status == 201
    with Events(SimpleNamespace(connect=lambda **options: https(node, authority.context(), **options)),
                f"{path}?from=1") as events:
        for number in range(5):
            assert events.messages(1) == [str(number)]
            assert client.call("POST", path, str(number + 1).encode()).status == 201


@pytest.mark.both_backends
def test_a_handshake_in_single_bytes_and_a_request_with_its_last_message_and_the_end(node, authority, key):
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    session = authority.context().wrap_bio(incoming, outgoing, server_hostname="localhost")
    with node.connect() as raw:
        while True:
            try:
                session.do_handshake()
                break
            except ssl.SSLWantReadError:
                for byte in outgoing.read():
                    raw.send(bytes([byte]))
                incoming.write(raw.socket.recv(1 << 16))
        session.write(request("PUT", key, b"v" * 200_000) + request("GET", key))
        raw.send(outgoing.read())
        raw.half_close()
        incoming.write(raw.rest())
    received = b"".join(iter(lambda: session.read(1 << 16), b""))
    assert received.startswith(b"HTTP/1.1 201") and received.endswith(b"\r\n\r\n" + b"v" * 200_000)


@pytest.mark.both_backends
def test_the_last_response_ends_with_close_notify(client):
    assert client.call("GET", "/", None, {"Connection": "close"}).status == 200
    assert client.rest() == b""


def test_a_damaged_record_ends_the_connection(start, identity, authority):
    node = start(*identity.options)
    with https(node, authority.context()) as client:
        assert client.call("GET", "/").status == 200
        socket.socket.sendall(client.socket, b"\x17\x03\x03\x00\x20" + bytes(32))
        with pytest.raises(ssl.SSLError, match="BAD_RECORD_MAC"):
            client.response()
    until_logged(node, "bad record mac")


@pytest.mark.both_backends
def test_plain_clients_are_told_to_use_tls(node, client, key):
    # The first request on a connection may take the fast path if other connections have sent the same.
    assert [client.call("PUT", key, b"v").status, client.call("GET", key).status] == [201, 200]
    for method, body in (("GET", None), ("PUT", b"x" * 300_000)):
        assert "use https://" in node.call(method, key, body).problem(400)["detail"]
    with pytest.raises(FramesClosed, match="requires TLS"):
        node.frames()
    assert client.call("GET", key).body == b"v"


def test_only_probes_are_served_in_plain(node):
    for target in ("/livez", "/readyz", "/readyz?verbose", "/health"):
        with node.connect() as plain:
            plain.send(request("GET", target) + request("GET", "/v1/cluster"))
            assert plain.response().status == 200 and plain.rest() == b""
        assert node.call("OPTIONS", target).status == 204
    for target in ("/", "/metrics", "/livez/../metrics", "/healthy", "/livez?" + "x" * 300):
        node.call("GET", target).problem(400)


def test_optional_serves_and_counts_plain_clients(start, identity, authority):
    node = start(*identity.options, "--tls", "optional")
    with https(node, authority.context()) as client:
        def counts():
            samples = metrics(client)
            return [samples[f"kvd_tls_{name}"] for name in ("plain_connections", "plain_connections_total")]

        assert counts() == [0, 0], "the probes of the fixture do not count"
        with node.connect() as plain, node.frames() as binary:
            assert plain.call("PUT", "/k", b"v" * 300_000).status == 201
            assert binary.get(b"k").record.value == client.call("GET", "/k").body
            assert counts() == [2, 2]
        until(lambda: counts() == [0, 2], "they are closed")
        families = text_string_to_metric_families(client.call("GET", "/metrics").body.decode())
        assert {family.name: family.samples for family in families}["kvd_tls_connections"][0].value == 1


def test_client_certificates_are_verified(start, identity, authority, cluster_key, tmp_path):
    node = start(*identity.options, "--tls-client-ca", str(authority.cert), *cluster_key)
    good = authority.context(authority.issue("app"))
    with https(node, good) as client, frames(node, good) as binary:
        assert client.call("PUT", "/k", b"v").status == 201 and binary.get(b"k").record.value == b"v"
    for shown, alert, logged in (
            (None, "CERTIFICATE_REQUIRED", "the client sent no certificate"),
            (authority.issue("app", days=(-2, -1)), "CERTIFICATE_EXPIRED", "the client's certificate has expired"),
            (Authority(tmp_path).issue("app"), "UNKNOWN_CA", "is not signed by a trusted authority")):
        with pytest.raises(ssl.SSLError, match=alert), https(node, authority.context(shown)) as client:
            client.call("GET", "/k")
        with pytest.raises(ssl.SSLError, match=alert):
            frames(node, authority.context(shown))
        until_logged(node, logged)


def test_unusable_options_are_explained(identity, authority, tmp_path):
    def file(name, content):
        (tmp_path / name).write_bytes(content)
        return str(tmp_path / name)

    cert, key = str(identity.cert), str(identity.key)
    openssl("pkey", "-in", key, "-aes128", "-passout", "pass:secret", "-out", tmp_path / "locked")
    for arguments, text in (
            (["--tls-cert", cert], "--tls-cert requires --tls-key"),
            (["--tls-key", key], "--tls-key requires --tls-cert"),
            (["--tls", "optional"], "--tls requires --tls-cert"),
            (["--link-tls", "required"], "--link-tls requires --cluster-key-file"),
            ([*identity.options, "--tls", "maybe"], "required, optional"),
            ([*identity.options, "--tls-client-ca", cert], "requires --cluster-key-file"),
            (["--tls-cert", cert, "--tls-key", str(authority.key)], "does not match the first certificate"),
            (authority.issue(extensions=["-addext", "extendedKeyUsage=clientAuth"]).options,
             "excludes server authentication"),
            (["--tls-cert", key, "--tls-key", key], "contains no certificate in PEM format, only a private key"),
            (["--tls-cert", cert, "--tls-key", cert], "contains no private key in PEM format, only a certificate"),
            (["--tls-cert", file("reversed", authority.cert.read_bytes() + identity.cert.read_bytes()),
              "--tls-key", key], "but certificate 2, which must come first"),
            (["--tls-cert", file("der", identity.der), "--tls-key", key], "no certificate in PEM format; convert DER"),
            (["--tls-cert", file("cut", identity.cert.read_bytes()[:-100]), "--tls-key", key], "2 in .* is damaged"),
            (["--tls-cert", file("empty", b""), "--tls-key", key], "is empty"),
            (["--tls-cert", cert, "--tls-key", str(tmp_path / "locked")], "is encrypted"),
            (["--tls-cert", cert, "--tls-key", str(tmp_path / "missing")], "No such file")):
        result = run_kvd("serve", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--cluster", own_cluster(),
                         *arguments)
        assert result.returncode == 64 and all(part in result.stderr for part in text.split(".*")), result


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_one_file_saved_on_windows_may_hold_chain_and_key(start, identity, authority, tmp_path, encoding):
    path = tmp_path / "both.pem"
    path.write_text(identity.cert.read_text() + identity.key.read_text(), encoding=encoding, newline="\r\n")
    node = start(environment={"KVD_TLS_CERT": str(path), "KVD_TLS_KEY": f"{path}\r"})
    with https(node, authority.context()) as client:
        assert client.call("GET", "/").status == 200


def test_files_are_reloaded_as_kubernetes_replaces_them(start, authority, cluster_key, tmp_path):
    def mount(identity, *authorities, key=None):
        folder = tmp_path / own_cluster()
        folder.mkdir()
        shutil.copy(identity.cert, folder / "tls.crt")
        shutil.copy(key or identity.key, folder / "tls.key")
        (folder / "ca.crt").write_text("".join(one.cert.read_text() for one in authorities))
        (tmp_path / "next").symlink_to(folder)
        (tmp_path / "next").replace(tmp_path / "data")

    def served():
        with https(node, new_client) as connection:
            return connection.socket.getpeercert(binary_form=True)

    other = Authority(tmp_path)
    expired, first, second = authority.issue(days=(-2, -1)), authority.issue(), authority.issue(days=(-1, 60))
    new_client = authority.context(other.issue("app"))
    mount(expired, authority)
    node = start("--tls-cert", f"{tmp_path}/data/tls.crt", "--tls-key", f"{tmp_path}/data/tls.key", "--tls-client-ca",
                 f"{tmp_path}/data/ca.crt", "--cores", "2", *cluster_key)
    until_logged(node, "the certificate expired on ")
    mount(first, authority, other)
    until_logged(node, "reloaded the TLS files")
    with https(node, authority.context(authority.issue("app"))) as old, https(node, new_client) as new:
        assert old.call("GET", "/").status == 200 and metrics(new)[EXPIRY % "server"] == first.expiry
        assert metrics(new)[EXPIRY % "client_ca"] > second.expiry
        for arguments, reason in (({"identity": second, "key": first.key}, "does not match"),
                                  ({"identity": expired}, 'tls.crt\\" expired on')):
            mount(arguments["identity"], other, key=arguments.get("key"))
            until_logged(node, reason)
            until(lambda: metrics(old)["kvd_tls_reload_failing"] == 1, "the failure is a metric")
            assert served() == first.der
        mount(second, other)
        until(lambda: served() == second.der and metrics(new)["kvd_tls_reload_failing"] == 0, "the new certificate")
        assert metrics(new)[EXPIRY % "server"] == second.expiry
        with pytest.raises((Closed, OSError)):
            until(lambda: old.call("GET", "/").status != 200, "the client of the removed authority is closed")
    until_logged(node, "the authority of the client's certificate was removed")


@pytest.mark.both_backends
def test_stalled_handshakes_time_out_and_disturb_nobody(start, identity, authority):
    node = start(*identity.options, limits={"headTimeout": 1500})
    hello = client_hello(authority.context())
    stalled = [node.connect() for _ in range(3)]
    for connection, count in zip(stalled, (1, 100, len(hello))):
        connection.send(hello[:count])
    with https(node, authority.context()) as client:
        assert client.call("PUT", "/k", b"v").status == 201
        for connection in stalled:
            connection.rest()
            connection.close()
        assert metrics(client)["kvd_tls_handshake_failures_total"] == 3
    until_logged(node, "the handshake timed out")


@pytest.mark.both_backends
def test_a_silent_connection_and_a_stalled_handshake_do_not_delay_a_stop(start, identity, authority):
    node = start(*identity.options, limits={"headTimeout": 60_000})
    with node.connect() as silent, node.connect() as stalled:
        stalled.send(client_hello(authority.context()))
        assert stalled.readable(10)
        node.stop()
        assert silent.rest() == b""


def test_a_client_beyond_the_limit_gets_its_503_over_tls(start, identity, authority):
    node = start(*identity.options, "--cores", "1", limits={"connections": 16})
    clients = [https(node, authority.context()) for _ in range(17)]
    clients[-1].response().problem(503)
    for client in clients:
        client.close()


def test_a_node_saves_and_restores_although_it_requires_client_certificates(
        start, identity, authority, cluster_key, tmp_path):
    options = [*identity.options, "--tls-client-ca", str(authority.cert), *cluster_key,
               "--data-dir", f"{tmp_path}/data"]
    context = authority.context(authority.issue("app"))
    node = start(*options)
    with https(node, context) as client:
        assert client.call("PUT", "/k", b"v" * 200_000).status == 201
    node.stop()
    with https(start(*options), context) as client:
        assert client.call("GET", "/k").body == b"v" * 200_000


@pytest.mark.alone
def test_3000_handshakes_at_once_disturb_neither_leases_nor_clients(io, identity, authority, cluster_key):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    context = authority.context()
    context.set_ecdh_curve("prime256v1")
    with nodes(io, 3, *identity.options, *cluster_key, "--cores", "1", limits={"headTimeout": 100_000}) as (members, _):
        with https(members[0], context) as first:
            name = first.call("GET", "/").json()["leader"]
        leader = members[int(name[1:]) - 1]
        with https(leader, context) as client, selectors.DefaultSelector() as selector:
            until(lambda: metrics(client)["kvd_links_up"] == 2, "the links are up")
            before, hello = metrics(client), client_hello(context)
            crowd = [leader.connect() for _ in range(3000)]
            for connection in crowd:
                selector.register(connection.socket, selectors.EVENT_READ)
            for connection in crowd:
                connection.send(hello)
            latencies, cpu = [], leader.run_milliseconds()
            while selector.get_map():
                started = time.monotonic()
                assert client.call("PUT", f"/k{len(latencies)}", b"v").status == 201
                latencies.append(time.monotonic() - started)
                for ready, _ in selector.select(0):
                    assert len(ready.fileobj.recv(4096)) > 500, "the response includes the certificates"
                    selector.unregister(ready.fileobj)
            after = metrics(client)
            for connection in crowd:
                connection.close()
            print(f"{len(latencies)} writes in {sum(latencies):.1f} s, the slowest in {max(latencies) * 1000:.0f} ms; "
                  f"longest turn {after['kvd_turn_max_cpu_seconds'] * 1000:.0f} ms; "
                  f"CPU {leader.run_milliseconds() - cpu:.0f} ms")
            assert len(latencies) > 20 and timing.within(max(latencies), 0.2)
            assert after["kvd_links_lost_total"] == before["kvd_links_lost_total"]
            assert client.call("GET", "/").json()["leader"] == name


@pytest.mark.extended
def test_the_dashboard_works_over_https(node, client, identity):
    assert client.call("PUT", "/shown-over-tls", b"v").status in (200, 201)
    with browser(trusts=identity.public_key_digest()) as page:
        page.open(f"https://localhost:{node.address[1]}/#keys")
        assert page.run("return isSecureContext && location.protocol") == "https:"
        until(lambda: "shown-over-tls" in page.text("body"), "the key is listed", 20)
