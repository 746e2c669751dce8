"""A program that stops one thread of another process until its own input ends: `stop_thread.py THREAD_ID`.

A test can't be the tracer itself: as the parent of the process, it would take the thread's stop for an exit.
"""

import ctypes
import os
import sys

# Of <sys/ptrace.h> and <linux/wait.h>.
PTRACE_SEIZE, PTRACE_INTERRUPT, WAIT_ALL = 0x4206, 0x4207, 0x40000000


def main(thread):
    libc = ctypes.CDLL(None, use_errno=True)
    for request in (PTRACE_SEIZE, PTRACE_INTERRUPT):
        if libc.ptrace(request, thread, None, None):
            print(f"ptrace: {os.strerror(ctypes.get_errno())}")
            return
    os.waitpid(thread, WAIT_ALL)
    print("stopped", flush=True)
    # The thread continues when its tracer exits.
    sys.stdin.read()


if __name__ == "__main__":
    main(int(sys.argv[1]))
