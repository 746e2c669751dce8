"""Certificate authorities for tests, made with the openssl command, and TLS connections to nodes."""

import base64
import hashlib
import itertools
import ssl
import subprocess
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from frames import FrameConnection
from http1 import Connection

NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
CONFIGURATION = """
[ca]
default_ca = own
[own]
database = index
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
copy_extensions = copy
policy = any
[any]
commonName = supplied
[req]
distinguished_name = any
"""
AUTHORITY = ["-addext", "basicConstraints=critical,CA:TRUE", "-addext", "keyUsage=critical,keyCertSign"]
_numbers = itertools.count(1)


def openssl(*arguments, cwd=None):
    result = subprocess.run(["openssl", *map(str, arguments)], cwd=cwd, capture_output=True, text=True, timeout=60)
    assert result.returncode == 0, result.stderr
    return result.stdout


@dataclass
class Identity:
    """A certificate chain and its key."""

    cert: Path
    key: Path
    expiry: int

    @property
    def options(self):
        return ["--tls-cert", str(self.cert), "--tls-key", str(self.key)]

    @property
    def environment(self):
        return {"KVD_CERT_FILE": str(self.cert), "KVD_KEY_FILE": str(self.key)}

    @property
    def der(self):
        return ssl.PEM_cert_to_DER_cert(self.cert.read_text().partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER)

    def public_key_digest(self):
        """In the form that Chromium takes."""
        encoded = "".join(openssl("pkey", "-in", self.key, "-pubout").splitlines()[1:-1])
        return base64.b64encode(hashlib.sha256(base64.b64decode(encoded)).digest()).decode()


class Authority:
    """A root authority, or an intermediate one with a `parent`."""

    def __init__(self, folder, parent=None):
        name = f"authority-{next(_numbers)}"
        self.folder = folder / name
        self.folder.mkdir()
        (self.folder / "index").touch()
        (self.folder / "config").write_text(CONFIGURATION)
        if parent:
            own = parent.issue(name, extensions=AUTHORITY)
            self.cert, self.key, self.chain = own.cert, own.key, own.cert.read_text()
        else:
            self.cert, self.key, self.chain = self.folder / "ca.crt", self.folder / "ca.key", ""
            openssl("req", "-config", "config", "-x509", *NEW_KEY, "-subj", f"/CN={name}", "-days", 100, *AUTHORITY,
                    "-keyout", self.key, "-out", self.cert, cwd=self.folder)

    def issue(self, name="localhost", days=(-1, 30), extensions=None):
        """A certificate that is valid from `days[0]` to `days[1]` from now. That of localhost includes 127.0.0.1."""
        cert, key = (self.folder / f"{next(_numbers)}.{kind}" for kind in ("crt", "key"))
        start, end = (datetime.now(UTC) + timedelta(days=count) for count in days)
        names = f"subjectAltName=DNS:{name}" + (",IP:127.0.0.1" if name == "localhost" else "")
        openssl("req", "-config", "config", "-new", *NEW_KEY, "-subj", f"/CN={name}",
                *(extensions or ["-addext", names]), "-keyout", key, "-out", "request", cwd=self.folder)
        openssl("ca", "-config", "config", "-batch", "-notext", "-cert", self.cert, "-keyfile", self.key,
                "-startdate", f"{start:%y%m%d%H%M%SZ}", "-enddate", f"{end:%y%m%d%H%M%SZ}", "-in", "request",
                "-out", cert, cwd=self.folder)
        cert.write_text(cert.read_text() + self.chain)
        return Identity(cert, key, int(end.timestamp()))

    def context(self, identity=None, version=None):
        """For a client that trusts this authority."""
        context = ssl.create_default_context(cafile=self.cert)
        if identity:
            context.load_cert_chain(identity.cert, identity.key)
        if version:
            context.minimum_version = context.maximum_version = version
        return context


def https(node, context, name="localhost", **options):
    """An HTTP connection over TLS. An end without close_notify is an error."""
    connection = node.connect(**options)
    context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
    connection.socket = context.wrap_socket(connection.socket, server_hostname=name, suppress_ragged_eofs=False)
    return connection


def frames(node, context):
    """A greeted connection of the binary protocol over TLS."""
    connection = FrameConnection(node.peer_address, greet=False)
    connection.socket = context.wrap_socket(connection.socket, server_hostname="localhost")
    connection.greet()
    return connection


def metrics(connection: Connection, fields=None):
    """The samples of /metrics, by name with labels."""
    lines = connection.call("GET", "/metrics", None, fields).body.decode().splitlines()
    return {name: float(value) for name, value in (line.rsplit(" ", 1) for line in lines if line[0] != "#")}
