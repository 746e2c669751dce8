"""TLS under the system's OpenSSL policy, and with unusual clients and certificates."""

import re
import socket
import struct
import subprocess

import pytest

from certificates import AUTHORITY, Authority, https, openssl
from node import ROOT, own_cluster, run_kvd, until


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def identity(authority):
    return authority.issue()


def policy(folder, setting):
    (file := folder / setting.partition("=")[0]).write_text(
        f"openssl_conf=init\n[init]\nssl_conf=ssl\n[ssl]\nsystem_default=policy\n[policy]\n{setting}\n")
    return {"OPENSSL_CONF": str(file)}


def connects(node, options):
    command = ["openssl", "s_client", "-connect", "%s:%d" % node.address, *options.split()]
    return subprocess.run(command, input=b"", capture_output=True, timeout=20).returncode == 0


@pytest.mark.parametrize("setting, accepted, refused", [
    ("MinProtocol=TLSv1.3", "-tls1_3", "-tls1_2"),
    ("Ciphersuites=TLS_AES_256_GCM_SHA384", "-tls1_3", "-tls1_3 -ciphersuites TLS_AES_128_GCM_SHA256"),
    ("Ciphersuites=TLS_AES_128_CCM_SHA256", "", "-tls1_3"),
    ("CipherString=AES256", "-tls1_2", "-tls1_2 -cipher AES128:SHA1"),
    ("Groups=P-384", "-groups X25519:P-384", "-groups X25519:P-256"),
    ("Groups=X448", "-groups X25519:X448", "-groups X25519")])
def test_a_node_follows_the_system_policy(start, identity, tmp_path, setting, accepted, refused):
    node = start(*identity.options, environment=policy(tmp_path, setting), is_ready=False)
    assert connects(node, accepted) and not connects(node, refused)


def test_commands_follow_the_system_policy(start, identity, authority, tmp_path):
    node = start(*identity.options, environment=policy(tmp_path, "MaxProtocol=TLSv1.2"), is_ready=False)
    variables = {"KVD_NODE": "https://%s:%d" % node.address, "KVD_CA_FILE": str(authority.cert)}
    assert run_kvd("health", environment=variables).returncode == 0
    assert "TLS version" in run_kvd("health", environment=variables | policy(tmp_path, "MinProtocol=TLSv1.3")).stderr


def test_a_policy_that_excludes_the_cipher_of_links_is_reported(start, tmp_path):
    (tmp_path / "key").write_text("the key of this cluster")
    node = start("--cluster-key-file", str(tmp_path / "key"), is_ready=False,
                 environment=policy(tmp_path, "Ciphersuites=TLS_AES_256_GCM_SHA384"))
    assert any("OpenSSL policy" in line for line in node.lines)


@pytest.mark.parametrize("curve, encoding, message", [("secp256k1", "named_curve", "cannot complete a handshake"),
                                                      ("P-256", "explicit", "use a named curve")])
def test_a_certificate_that_cannot_complete_a_handshake_is_refused(tmp_path, curve, encoding, message):
    openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", f"ec_paramgen_curve:{curve}", "-pkeyopt",
            f"ec_param_enc:{encoding}", "-nodes", "-subj", "/CN=kvd", "-keyout", "key", "-out", "cert", cwd=tmp_path)
    done = run_kvd("--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--cluster", own_cluster(),
                   "--tls-cert", tmp_path / "cert", "--tls-key", tmp_path / "key")
    assert done.returncode == 64 and message in done.stderr


@pytest.mark.extended
def test_a_renewal_may_include_an_expired_certificate_that_clients_ignore(start, authority):
    old, new = authority.issue(), authority.issue()
    spare = authority.issue("spare", days=(-2, -1), extensions=AUTHORITY)
    node = start(*old.options)
    old.cert.write_text(new.cert.read_text() + spare.cert.read_text())
    old.key.write_text(new.key.read_text())
    until(lambda: any("a certificate in the chain expired" in line for line in node.lines), "the renewal is loaded")
    with https(node, authority.context()) as client:
        assert client.socket.getpeercert(binary_form=True) == new.der


@pytest.mark.parametrize("offered, line", [
    (["http/1.0"], b"GET /livez HTTP/1.0"), (["http/1.0", "http/1.1"], b"GET HTTPS://localhost/livez HTTP/1.1")])
def test_http_1_0_and_absolute_targets_are_served(start, identity, authority, offered, line):
    context = authority.context()
    context.set_alpn_protocols(offered)
    with https(start(*identity.options, is_ready=False), context) as client:
        client.send(line + b"\r\nHost: localhost\r\n\r\n")
        assert (client.response().body, client.socket.selected_alpn_protocol()) == (b"ok\n", offered[-1])


@pytest.mark.alone
def test_the_end_of_a_handshake_is_acknowledged_at_once(start, identity, authority):
    node, context = start(*identity.options, is_ready=False), authority.context()

    def busy_microseconds():
        """For how long a client with Nagle's algorithm had unacknowledged data: tcpi_busy_time."""
        with context.wrap_socket(socket.create_connection(node.address), server_hostname="localhost") as client:
            client.sendall(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
            client.recv(1)
            return struct.unpack_from("Q", client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 176), 168)[0]

    assert sorted(busy_microseconds() for _ in range(9))[4] < 30_000


def test_the_manual_creates_a_certificate_that_is_not_an_authority(tmp_path):
    commands = re.search(r"```\n(openssl req.*?)```", (ROOT / "docs/tls.md").read_text(), re.S)[1]
    subprocess.run(["bash", "-ec", commands], cwd=tmp_path, check=True, capture_output=True)
    assert "CA:TRUE" not in openssl("x509", "-in", "tls.crt", "-noout", "-text", cwd=tmp_path)
    openssl("verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", "ca.crt", "tls.crt", cwd=tmp_path)
