"""Requests per CPU-second with TLS on both sides, against Valkey."""

import os
import subprocess
import tempfile
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

from harness import machine, servers
from harness.load import Load
from harness.results import Result

from .throughput import Contender, Throughput, against


def kvd(cert: Path, key: Path) -> servers.Server:
    server: servers.Server = servers.kvd(options=("--tls-cert", cert, "--tls-key", key))
    server.url = f"https://127.0.0.1:{server.port}"
    return server


def valkey(cert: Path, key: Path) -> servers.Server:
    """With the cipher that kvd chooses."""
    port = machine.free_port()
    server: servers.Server = servers.valkey(options=(
        "--tls-port", port, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no",
        "--tls-ciphersuites", "TLS_AES_128_GCM_SHA256"))
    server.url = f"rediss://127.0.0.1:{port}"
    return server


@dataclass(frozen=True)
class TLSThroughput:
    """A load on servers with a self-signed certificate. `target` is the least ratio to Valkey."""

    name: str
    title: str
    load: Load
    target: float

    def run(self, options: Any) -> Result:
        with tempfile.TemporaryDirectory(prefix="kvd-bench-") as folder:
            cert, key = Path(folder, "tls.crt"), Path(folder, "tls.key")
            subprocess.run(
                ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
                 "/CN=bench", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert],
                check=True, capture_output=True)
            contenders = {"kvd": Contender(partial(kvd, cert, key), {}),
                          "Valkey": Contender(partial(valkey, cert, key), {}),
                          "kvd without TLS": Contender(servers.kvd, {})}
            bar = against(f"{self.title}, to Valkey", "Valkey", self.target)
            with patch.dict(os.environ, KVD_CA_FILE=str(cert)):
                result: Result = Throughput(self.name, self.title, self.load, contenders, (bar,)).run(options)
                return result


CASES = [
    TLSThroughput(f"tls-{workload}-p{pipeline}", f"HTTPS {workload.upper()}, {manner}, 1 M keys",
                  Load(workload=workload, pipeline=pipeline), target)
    for workload in ("get", "put")
    for pipeline, manner, target in ((1, "one at a time", 1.3), (16, "16 pipelined", 1.5))
]
