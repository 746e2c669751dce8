"""Programs of this package that use KVClient, the client library for Swift."""

import os
import re
import subprocess
from pathlib import Path

from node import ROOT, until


def build(names=("client-checks", "visits", "counts")):
    """The folder of the programs. `make test` has built them, and says so: a build takes the time of a test, and would
    replace programs that other tests are running."""
    if folder := os.environ.get("TEST_PROGRAMS"):
        return Path(folder)
    for name in names:
        subprocess.run([os.environ.get("SWIFT", "swift"), "build", "--product", name], cwd=ROOT, check=True,
                       stdout=subprocess.DEVNULL, timeout=600)
    return ROOT / ".build/debug"


class Counter:
    """A program on a host that counts until it is told to end. Without addresses it finds the nodes by itself."""

    def __init__(self, host, folder, *addresses):
        self.process = host.popen([folder / "client-checks", ",".join(addresses), "count"], stdin=subprocess.PIPE,
                                  stdout=subprocess.PIPE, text=True)

    def goes_on(self, node):
        """Waits until it has counted on; a node says so."""
        start = self.count(node)
        until(lambda: self.count(node) > start + 100, "it counts on", 20)

    def end(self, node):
        """It has counted each time once. Returns the milliseconds that the slowest time took."""
        out, _ = self.process.communicate("", timeout=30)
        found = re.fullmatch(r"counted (\d+), the slowest took (\d+) ms\n", out)
        assert self.process.returncode == 0 and found, out
        assert self.count(node) == int(found[1])
        return int(found[2])

    @staticmethod
    def count(node):
        answer = node.call("GET", "/v1/maps/counted/n?read=linearizable")
        return int(answer.body) if answer.status == 200 else 0
