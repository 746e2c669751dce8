"""A client that must get all its responses promptly while something heavy goes on.

It is a process of its own. A thread would also wait for the interpreter's lock whenever the test copies a large body.
"""

import select
import subprocess
import sys
import time

from http1 import Connection
from timing import within

# Generous, as other work may share the machine: the point is that nothing waits for the slow clients.
LONGEST_WAIT = 1.0


class Bystander:
    def __init__(self, node):
        self._command = [sys.executable, "-S", __file__, *map(str, node.address)]

    def __enter__(self):
        self._process = subprocess.Popen(self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.await_rounds(1)
        return self

    def await_rounds(self, count):
        """Returns once it has written and read its key this many more times."""
        print(count, file=self._process.stdin, flush=True)
        assert self._process.stdout.readline() == "served\n", "a bystander failed: see the standard error"

    def __exit__(self, kind, *_):
        longest, _ = self._process.communicate()
        if kind is None:
            assert self._process.returncode == 0, "a bystander failed: see the standard error"
            assert within(float(longest), LONGEST_WAIT), f"a bystander waited {float(longest):.3f} s"


def run(host, port):
    """Serves `await_rounds` until the standard input ends, and then prints the seconds of the longest round."""
    longest, awaited = 0.0, 0
    with Connection((host, int(port))) as connection:
        while True:
            if select.select([sys.stdin], [], [], 0.001)[0]:
                if not (line := sys.stdin.readline()):
                    break
                awaited = int(line)
            started = time.monotonic()
            assert connection.call("PUT", "/bystander", b"x").status in (200, 201)
            assert connection.call("GET", "/bystander").body == b"x"
            longest = max(longest, time.monotonic() - started)
            awaited -= 1
            if awaited == 0:
                print("served", flush=True)
    print(longest)


if __name__ == "__main__":
    run(*sys.argv[1:])
