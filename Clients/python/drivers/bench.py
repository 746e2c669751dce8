"""The benchmark driver of Clients/README.md: `bench.py OPTIONS kvd|redis WORKLOAD SECONDS blocking|asyncio`."""

import asyncio
import importlib
import itertools
import json
import sys
import time
from collections.abc import Callable
from typing import Any

import kvd

VALUE = "x" * 100
KEYS = [f"key-{number}" for number in range(1000)]


class Workload:
    def __init__(self, options: dict[str, Any], library: str, name: str, is_blocking: bool) -> None:
        if library == "kvd":
            values = (kvd.Client if is_blocking else kvd.AsyncClient)(options["http"]).map("bench", kvd.TEXT)
            self.client: Any = values
            get_many = self.client.get_many
            self.set_many: Callable[..., Any] = self.client.set_many
        else:
            # Without it, redis-py would silently use a slower parser.
            importlib.import_module("hiredis")
            host, port = options["redis"].rsplit(":", 1)
            module = importlib.import_module("redis" if is_blocking else "redis.asyncio")
            self.client = module.Redis(host=host, port=int(port), decode_responses=True)
            get_many, self.set_many = self.client.mget, self.client.mset
        self.size = 100 if name.endswith("-100") else 1
        self.tasks = 50 if name.endswith("-concurrent") else 1
        self.is_read = name.startswith("get")
        pages = [KEYS[start:start + 100] for start in range(0, len(KEYS), 100)]
        self.call: Callable[..., Any]
        arguments: list[Any]
        if self.size == 1:
            self.call = self.client.get if self.is_read else self.client.set
            arguments = [(key,) if self.is_read else (key, VALUE) for key in KEYS]
        else:
            self.call = get_many if self.is_read else self.set_many
            arguments = [(page if self.is_read else dict.fromkeys(page, VALUE),) for page in pages]
        self.arguments = itertools.cycle(arguments)

    def count(self, result: Any) -> int:
        if self.is_read and self.size == 1:
            assert len(result) == len(VALUE)
        elif self.is_read:
            assert sum(map(len, result.values() if isinstance(result, dict) else result)) == len(VALUE) * self.size
        return self.size


def run_blocking(workload: Workload, seconds: float) -> int:
    count, end = 0, time.monotonic() + seconds
    while time.monotonic() < end:
        count += workload.count(workload.call(*next(workload.arguments)))
    return count


async def run_task(workload: Workload, seconds: float) -> int:
    count, end = 0, time.monotonic() + seconds
    while time.monotonic() < end:
        count += workload.count(await workload.call(*next(workload.arguments)))
    return count


async def main() -> None:
    options, library, name, seconds, api = sys.argv[1:]
    workload = Workload(json.loads(options), library, name, api == "blocking")
    stored = workload.set_many(dict.fromkeys(KEYS, VALUE))
    if api != "blocking":
        await stored
    elif workload.tasks > 1:
        sys.exit("The concurrent workloads use asyncio.")
    for _ in range(2):
        began = time.process_time()
        if api == "blocking":
            count = run_blocking(workload, float(seconds))
        else:
            count = sum(await asyncio.gather(*(run_task(workload, float(seconds)) for _ in range(workload.tasks))))
        cpu_seconds = time.process_time() - began
    print(json.dumps({"operations": count, "cpu_seconds": cpu_seconds}))


if __name__ == "__main__":
    asyncio.run(main())
