"""The commands, `kvd bench` and the client library's connections against nodes that require TLS."""

import json

import pytest

from certificates import Authority, https, metrics
from node import Node, own_cluster, run_kvd, until
from streams import nodes


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def shared_node(io, authority):
    node = Node(*authority.issue().options, io=io)
    yield node
    node.stop()


@pytest.fixture
def kvd(authority):
    """Runs a command that trusts the authority."""
    return lambda *arguments, **variables: run_kvd(
        *arguments, environment={"KVD_CA_FILE": str(authority.cert), **variables}, seconds=60)


def url(node, path=""):
    return f"https://localhost:{node.address[1]}{path}"


def fails(result, text):
    return result.returncode == 1 and text in result.stderr


def test_keys_are_written_read_and_deleted(node, kvd, key):
    value = "v" * 100_000
    assert kvd("set", url(node, key), value).returncode == 0
    assert kvd("get", f"HTTPS://127.0.0.1:{node.address[1]}{key}").stdout.strip() == value
    assert kvd("del", url(node, key)).returncode == 0


def test_the_other_commands_use_tls(node, kvd, tmp_path):
    for command in (["set", "listed", "v"], ["keys"], ["log", "append", "events", "1"], ["ls", "--once"],
                    ["snapshot", str(tmp_path / "saved")], ["restore", str(tmp_path / "saved")]):
        result = kvd(*command, KVD_NODE=url(node))
        assert result.returncode == 0, result


def test_failures_name_their_cause(node, start, kvd, authority, tmp_path):
    target = url(node, "/k")
    assert fails(kvd("get", target, KVD_CA_FILE=""), "not signed by a trusted authority. Set KVD_CA_FILE")
    assert fails(kvd("get", target, KVD_CA_FILE=str(Authority(tmp_path).cert)), "not signed by a trusted authority")
    assert fails(kvd("get", target, KVD_CA_FILE=str(tmp_path / "missing")), "No such file")
    assert fails(kvd("get", target, KVD_SERVER_NAME="other"), 'is not valid for the name "other"')
    assert fails(kvd("get", f"{node.url}/k"), "requires TLS")
    assert "requires TLS" in kvd("bench", "--url", node.url, "--records", "10", "--connections", "1").stderr
    assert fails(kvd("get", target, KVD_CERT_FILE=str(authority.cert)), "Set KVD_KEY_FILE")
    assert fails(kvd("get", url(start(), "/k")), "the server does not use TLS")
    assert fails(kvd("get", url(start(*authority.issue(days=(-2, -1)).options), "/k")), "certificate has expired")
    named = start(*authority.issue("kv.example.com").options)
    assert fails(kvd("set", f"https://127.0.0.1:{named.address[1]}/k", "v"), 'is not valid for the name "127.0.0.1"')
    assert kvd("set", url(named, "/k"), "v", KVD_SERVER_NAME="kv.example.com").returncode == 0


def test_a_client_certificate_is_sent(start, kvd, authority, tmp_path):
    (tmp_path / "key").write_text("the key of this cluster")
    node = start(*authority.issue().options, "--tls-client-ca", str(authority.cert), "--cluster-key-file",
                 str(tmp_path / "key"))
    assert fails(kvd("set", url(node, "/k"), "v"), "requires a client certificate. Set KVD_CERT_FILE")
    assert kvd("set", url(node, "/k"), "v", **authority.issue("app").environment).returncode == 0


def bench(kvd, *arguments):
    result = kvd("bench", "--json", "--workload", "mixed", "--keys", "20", "--fill", "--records", "200",
                 "--connections", "2", "--pipeline", "4", *arguments)
    assert result.returncode == 0, result.stderr
    for report in map(json.loads, result.stdout.splitlines()):
        assert [report[name] for name in ("requests", "refused", "unanswered", "brokenConnections")] == [200, 0, 0, 0]
    return len(result.stdout.splitlines())


@pytest.mark.parametrize("scheme, client", [("https", "own"), ("kvds", "own"), ("kvds", "swift")])
def test_bench_loads_and_verifies_the_server(node, kvd, scheme, client):
    port = (node.address if scheme == "https" else node.peer_address)[1]
    arguments = ["--url", f"{scheme}://localhost:{port}", "--client", client]
    assert bench(kvd, *arguments, "--value-size", "100,300000") == 2
    if client == "own":
        assert fails(kvd("bench", *arguments, KVD_SERVER_NAME="other"), 'is not valid for the name "other"')


@pytest.mark.extended
def test_the_library_reports_a_wrong_name(node, kvd):
    result = kvd("bench", "--url", "kvds://%s:%d" % node.peer_address, "--client", "swift", KVD_SERVER_NAME="other")
    assert fails(result, 'is not valid for the name "other"'), result


def test_ls_names_the_node_whose_certificate_has_expired(start, kvd, authority):
    options = "--cluster", own_cluster(), "--cores", "1"
    first = start(*options, *authority.issue().options)
    start(*options, "--name", "stale", *authority.issue(days=(-2, -1)).options)
    warning = until(lambda: kvd("ls", "--node", url(first)).stdout.partition("warning: stale: ")[2], "a warning")
    assert "expired" in warning


def test_other_nodes_are_verified_against_the_given_name(io, kvd, authority):
    """The ring names nodes by address, which this certificate does not contain."""
    identity = authority.issue(extensions=["-addext", "subjectAltName=DNS:localhost"])
    with nodes(io, 2, *identity.options) as ((first, second), _), https(second, authority.context()) as observer:
        before = metrics(observer)["kvd_tls_handshakes_total"]
        assert kvd("ls", "--once", "--node", url(first)).returncode == 0
        assert metrics(observer)["kvd_tls_handshakes_total"] > before
        for arguments in (["--url", url(first), "--to-owners"],
                          ["--url", f"kvds://localhost:{first.peer_address[1]}", "--client", "swift"]):
            before = metrics(observer)["kvd_tls_handshakes_total"]
            bench(kvd, *arguments)
            assert metrics(observer)["kvd_tls_handshakes_total"] > before
