"""A clock for leases and staleness. Unlike `time.monotonic`, it also runs while the machine is suspended."""

import sys
import time


def uptime() -> float:
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()
