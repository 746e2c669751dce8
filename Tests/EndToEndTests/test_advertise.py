"""--advertise: clients are sent to the advertised addresses, and nodes keep using their own."""

import contextlib
import selectors
import socket
import socketserver
import threading

import pytest

from certificates import Authority, https, metrics
from node import free_port, own_cluster, run_kvd, until


class Forwarder(socketserver.ThreadingTCPServer):
    """A forwarded port, as in a NAT gateway. Counts its connections."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), None)
        self.address, self.target, self.connections = f"localhost:{self.server_address[1]}", None, 0
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def finish_request(self, client, _):
        self.connections += 1
        with (contextlib.suppress(OSError), socket.create_connection(self.target) as node,
              selectors.DefaultSelector() as selector):
            selector.register(client, selectors.EVENT_READ, node)
            selector.register(node, selectors.EVENT_READ, client)
            while data := (ready := selector.select()[0][0]).fileobj.recv(65536):
                ready.data.sendall(data)


def members(node):
    return {member["name"]: member for member in node.call("GET", "/v1/cluster").json()["members"]}


def pair(start, *options):
    """Two nodes with one copy of each key. The second has the options."""
    common = "--cluster", own_cluster(), "--cores", "1", "--replicas", "1"
    first, second = start(*common, "--name", "n1"), start(*common, "--name", "n2", *options)
    until(lambda: "internal_http" in (member := members(first)["n2"]) and member["partitions"] > 300, "n2 has keys", 30)
    return first, second


def bench(node, scheme="kvd", **environment):
    result = run_kvd("bench", "--url", f"{scheme}://127.0.0.1:{node.peer_address[1]}", "--client", "swift",
                     "--workload", "put", "--records", "20000", environment=environment, seconds=60)
    assert result.returncode == 0, result


@pytest.mark.parametrize("environment, http, binary", [
    ({"KVD_ADVERTISE": "N1.example.com"}, "n1.example.com:{http}", "n1.example.com:{peer}"),
    ({"KVD_ADVERTISE": "[2001:db8::7]:80"}, "[2001:db8::7]:80", "[2001:db8::7]:{peer}"),
    ({"KVD_ADVERTISE": "[2001:db8::7]", "KVD_ADVERTISE_BINARY": "203.0.113.7:1"}, "[2001:db8::7]:{http}",
     "203.0.113.7:1"),
    ({"KVD_ADVERTISE_BINARY": "b"}, "127.0.0.1:{http}", "b:{peer}"), ({}, "127.0.0.1:{http}", "")])
def test_ports_default_to_those_of_the_node(start, environment, http, binary):
    node = start("--name", "n1", environment=environment)
    ports = {"http": node.address[1], "peer": node.peer_address[1]}
    for shown in members(node)["n1"], node.call("GET", "/v1/ring").json()["nodes"][0]:
        assert (shown["http"], shown.get("binary", "")) == (http.format(**ports), binary.format(**ports))


@pytest.mark.parametrize("text", ["http://n1", "n1:0", "n1:70000", "a,b", "n1:1-2", "0.0.0.0:3000", "[::]", ":3000",
                                  "n1/x", "a b", "fd00::1", "3000", ".".join(["h" * 62] * 4)])
@pytest.mark.parametrize("option", ["--advertise", "--advertise-binary"])
def test_invalid_addresses_are_refused(option, text):
    result = run_kvd("--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--discovery", "off", option, text)
    assert result.returncode == 64 and option in result.stderr, result


@pytest.mark.extended
def test_clients_use_the_advertised_addresses_and_nodes_do_not(start):
    with Forwarder() as http, Forwarder() as binary:
        first, second = pair(start, "--advertise", http.address, "--advertise-binary", binary.address)
        http.target, binary.target = second.address, second.peer_address
        shown = members(first)["n2"]
        assert [shown[name] for name in ("http", "binary", "internal_http", "peer")] == [
            http.address, binary.address, "%s:%d" % second.address, "%s:%d" % second.peer_address]
        key = next(number for number in range(100)
                   if first.call("GET", f"/v1/ring?key={number}").json()["http"] == http.address)
        assert first.call("PUT", f"/{key}", b"v").status == 201
        location = until(lambda: first.call("GET", f"/{key}?redirect=true").header("location"), "a redirect", 30)
        assert location == f"http://{http.address}/{key}"
        assert (http.connections, binary.connections) == (0, 0)

        table = run_kvd("ls", "--node", first.url).stdout
        assert "ADVERTISED" in table and http.address in table and "doesn't answer" not in table
        bench(first)
        assert http.connections > 0 and binary.connections > 0


@pytest.mark.extended
def test_clients_fall_back_to_the_address_of_the_node(start):
    closed = f"127.0.0.1:{free_port()}"
    first, _ = pair(start, "--advertise", closed, "--advertise-binary", closed)
    table = run_kvd("ls", "--node", first.url).stdout
    assert closed in table and "doesn't answer" not in table and "warning: n2" not in table
    bench(first)


@pytest.mark.extended
def test_a_node_is_verified_against_its_advertised_name(start, tmp_path):
    authority = Authority(tmp_path)
    common = "--cluster", own_cluster(), "--cores", "1", "--tls", "optional"
    by_address, by_name = (authority.issue(extensions=["-addext", f"subjectAltName={name}"])
                           for name in ("IP:127.0.0.1", "DNS:localhost"))
    first = start(*common, *by_address.options)
    second = start(*common, *by_name.options, "--name", "n2", "--advertise", "localhost")
    until(lambda: "binary" in (member := members(first)["n2"]) and member["partitions"] > 300, "n2 owns keys", 30)
    trust = {"KVD_CA_FILE": str(authority.cert)}
    table = run_kvd("ls", "--node", "https://%s:%d" % first.address, environment=trust).stdout
    assert "n2" in table and "doesn't answer" not in table, table
    with https(second, authority.context()) as observer:
        before = metrics(observer)["kvd_tls_handshakes_total"]
        bench(first, "kvds", **trust)
        assert metrics(observer)["kvd_tls_handshakes_total"] > before
