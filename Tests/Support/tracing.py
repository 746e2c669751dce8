"""Injects faults into kvd's system calls with strace."""

from node import BINARY


def traced(folder, calls, injection, paths=()):
    """A binary with a fault in these system calls; with `paths`, only in calls on those files."""
    wrapper = folder / "traced"
    options = " ".join(f"-P {path}" for path in paths)
    wrapper.write_text(f"#!/bin/sh\nexec strace -D -f -qq --seccomp-bpf -o /dev/null {options} -e trace={calls} "
                       f'-e inject={calls}:{injection} {BINARY} "$@"\n')
    wrapper.chmod(0o700)
    return wrapper
