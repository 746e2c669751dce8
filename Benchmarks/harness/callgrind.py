"""Instructions counted by Valgrind's callgrind, of one stretch of a process's life."""

import re
import subprocess
from collections import Counter as Sums
from contextlib import contextmanager
from pathlib import Path


class Counter:
    """For one process, which is started with `command` in front of its own."""

    def __init__(self, folder):
        self._out = Path(folder, "callgrind")
        self.command = ["valgrind", "--tool=callgrind", f"--log-file={folder}/valgrind.log",
                        f"--callgrind-out-file={self._out}"]

    @contextmanager
    def counts(self, pid):
        """Counts what the process does within the `with` block, and nothing before."""
        self._control("--zero", pid)
        yield
        self._control("--dump", pid)

    @staticmethod
    def _control(order, pid):
        subprocess.run(["callgrind_control", order, str(pid)], check=True, capture_output=True)

    def functions(self, dump=1):
        """What each function took itself, without those that it called. Dumps are numbered from 1."""
        # https://valgrind.org/docs/manual/cl-format.html: a name is given once, and called by its number from then on.
        names, spent = {}, Sums()
        function, is_call = None, False
        for line in Path(f"{self._out}.{dump}").read_text().splitlines():
            if match := re.match(r"c?fn=(\((\d+)\))(?: (.*))?", line):
                names.setdefault(match[2], match[3] or match[1])
                if line.startswith("fn="):
                    function = names[match[2]]
            elif line.startswith("calls="):
                is_call = True  # the next line has what the called function took
            elif re.match(r"[-+*\d]", line):
                if not is_call:
                    spent[function] += int(line.split()[1])
                is_call = False
        return spent


def slow_clock(folder: Path) -> list[str]:
    """Builds slow_clock.c in the folder. Returns the words that run a command with it."""
    library, source = folder / "slow_clock.so", Path(__file__).with_name("slow_clock.c")
    subprocess.run(["clang", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, source], check=True)
    return ["env", f"LD_PRELOAD={library}"]


def demangled(names):
    """What Swift's functions are called in the source."""
    run = subprocess.run(["swift", "demangle", "-compact", "-simplified"], input="\n".join(names), text=True,
                         capture_output=True, check=True)
    return run.stdout.splitlines()
