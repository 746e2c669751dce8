"""The benchmark driver of Clients/README.md: `bench.py OPTIONS kvd|redis WORKLOAD SECONDS API`."""

import asyncio
import importlib
import itertools
import json
import os
import sys
import time
from collections.abc import Callable
from typing import Any

import kvd

KEYS = [f"key-{number}" for number in range(1000)]
VALUES: dict[str, Any] = {
    "json": {"id": 12345, "name": "Ada Lovelace", "email": "ada@example.com", "roles": ["admin", "editor"],
             "active": True},
    "binary": os.urandom(1000),
}


class JSONRedis:
    """Encodes and decodes values, as a program that uses redis-py has to."""

    def __init__(self, redis: Any) -> None:
        self.redis = redis
        self.dumps = json.JSONEncoder(separators=(",", ":")).encode

    def get(self, key: str) -> Any:
        return json.loads(self.redis.get(key))

    def mget(self, keys: list[str]) -> Any:
        return list(map(json.loads, self.redis.mget(keys)))

    def set(self, key: str, value: Any) -> Any:
        return self.redis.set(key, self.dumps(value))

    def mset(self, values: dict[str, Any]) -> Any:
        return self.redis.mset(dict(zip(values, map(self.dumps, values.values()))))


class AsyncJSONRedis(JSONRedis):
    async def get(self, key: str) -> Any:
        return json.loads(await self.redis.get(key))

    async def mget(self, keys: list[str]) -> Any:
        return list(map(json.loads, await self.redis.mget(keys)))


def connect(options: dict[str, Any], library: str, api: str) -> list[Callable[..., Any]]:
    """Returns the functions that read and write one key, and many."""
    is_json = options["values"] == "json"
    client: Any
    if library == "redis":
        # Without it, redis-py would silently use a slower parser.
        importlib.import_module("hiredis")
    if api == "django":
        backend = {"BACKEND": "kvd.django.KVCache", "LOCATION": options["http"]} if library == "kvd" else {
            "BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": "redis://" + options["redis"]}
        client = importlib.import_module("django.core.cache").CacheHandler({"default": backend})["default"]
    elif library == "kvd":
        client = (kvd.Client if api == "blocking" else kvd.AsyncClient)(options["http"]).map(
            "bench", kvd.JSON if is_json else kvd.BYTES)
    else:
        host, port = options["redis"].rsplit(":", 1)
        client = importlib.import_module("redis" if api == "blocking" else "redis.asyncio").Redis(
            host=host, port=int(port), decode_responses=is_json)
        if is_json:
            client = (JSONRedis if api == "blocking" else AsyncJSONRedis)(client)
        return [client.get, client.set, client.mget, client.mset]
    return [client.get, client.set, client.get_many, client.set_many]


class Workload:
    def __init__(self, options: dict[str, Any], library: str, name: str, api: str) -> None:
        get, set_one, get_many, self.set_many = connect(options, library, api)
        self.value = value = VALUES[options["values"]]
        self.size = 100 if name.endswith("-100") else 1
        self.tasks = 50 if name.endswith("-concurrent") else 1
        self.is_read = name.startswith("get")
        pages = [KEYS[start:start + 100] for start in range(0, len(KEYS), 100)]
        arguments: list[Any]
        if self.size == 1:
            self.call = get if self.is_read else set_one
            arguments = [(key,) if self.is_read else (key, value) for key in KEYS]
        else:
            self.call = get_many if self.is_read else self.set_many
            arguments = [(page if self.is_read else dict.fromkeys(page, value),) for page in pages]
        self.arguments = itertools.cycle(arguments)

    def count(self, result: Any) -> int:
        if self.is_read and self.size == 1:
            assert len(result) == len(self.value)
        elif self.is_read:
            values = result.values() if isinstance(result, dict) else result
            assert sum(map(len, values)) == len(self.value) * self.size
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
    workload = Workload(json.loads(options), library, name, api)
    stored = workload.set_many(dict.fromkeys(KEYS, workload.value))
    if api == "asyncio":
        await stored
    elif workload.tasks > 1:
        sys.exit("The concurrent workloads use asyncio.")
    for turn in itertools.chain([seconds], sys.stdin):
        began = time.process_time()
        if api != "asyncio":
            count = run_blocking(workload, float(turn))
        else:
            count = sum(await asyncio.gather(*(run_task(workload, float(turn)) for _ in range(workload.tasks))))
        print(json.dumps({"operations": count, "cpu_seconds": time.process_time() - began}), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
