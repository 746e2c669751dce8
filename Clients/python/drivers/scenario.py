"""The scenario driver of Clients/README.md: `scenario.py OPTIONS blocking|asyncio`."""

import asyncio
import json
import ssl
import sys
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import kvd


def write(**fields: object) -> None:
    print(json.dumps(fields), flush=True)


def add(request: kvd.Request[str]) -> str:
    request.value = str(int(request.value or 0) + int(request.body))
    return request.value


class Driver:
    """Runs the calls of the blocking API on threads, so that the same code drives both."""

    def __init__(self, options: dict[str, Any], api: str) -> None:
        self.is_blocking = api == "blocking"
        self.client: Any = (kvd.Client if self.is_blocking else kvd.AsyncClient)(
            options["http"], timeout=options.get("timeout", 10_000) / 1000, token=options.get("token"),
            tls=ssl.create_default_context(cafile=options["ca"]) if "ca" in options else False,
            idempotent=options.get("idempotent", True))
        self.replicas: dict[str, asyncio.Task[kvd.Replica[str]]] = {}
        self.locks: dict[tuple[str, str], Any] = {}

    async def call(self, method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        return await (asyncio.to_thread(method, *args, **kwargs) if self.is_blocking else method(*args, **kwargs))

    async def iterate(self, items: Any) -> AsyncIterator[Any]:
        while (item := await self.call(next if self.is_blocking else anext, items, None)) is not None:
            yield item

    async def execute(self, request: dict[str, Any]) -> Any:
        call, values, key = self.call, self.client.map(request.get("map", "default"), kvd.TEXT), request.get("key", "")
        ttl = request["ttl"] / 1000 if "ttl" in request else None
        match request["op"]:
            case "get":
                return await call(values.get, key, touch=ttl, read=request.get("read"))
            case "set":
                condition = request.get("if")
                if condition not in (None, "absent"):
                    condition = kvd.Revision.parse(request["if"])
                return str(await call(values.set, key, request["value"], ttl=ttl, concern=request.get("concern"),
                                      condition=condition))
            case "delete":
                return await call(values.delete, key)
            case "increment":
                limit = int(request["max"]) if "max" in request else None
                return str(await call(values.increment, key, int(request["by"]), max=limit))
            case "get_many":
                return list(map((await call(values.get_many, request["keys"])).get, request["keys"]))
            case "set_many":
                await call(values.set_many, request["values"])
            case "merge":
                await call(values.merge, key, request["patch"])
            case "keys":
                return [key async for key in self.iterate(values.keys(request["prefix"]))]
            case "configure":
                await call(values.configure, mode=request["mode"])
            case "touch":
                return await call(values.touch, key, ttl)
            case "delete_prefix":
                return await call(values.delete_prefix, request["prefix"])
            case "transfer":
                amount = int(request["amount"])
                await call(values.batch, [kvd.Increment(request["from"], -amount, min=0),
                                          kvd.Increment(request["to"], amount)])
            case "append":
                return await call(self.client.log(request["log"], kvd.TEXT).append, request["value"])
            case "follow":
                async for message in self.iterate(self.client.log(request["log"], kvd.TEXT).messages(request["from"])):
                    write(id=request["id"],
                          event={"position": message.position, "value": message.value, "gap": message.follows_gap})
            case "watch":
                async for change in self.iterate(values.changes()):
                    if isinstance(change, kvd.Change):
                        write(id=request["id"], event={"key": change.key, "value": change.value})
            case "replica":
                if values.name not in self.replicas:
                    self.replicas[values.name] = asyncio.create_task(call(values.replica))
                return (await self.replicas[values.name]).copy()
            case "is_stale":
                return (await self.replicas[values.name]).is_stale
            case "handle":
                await call(values.handle, request["type"], add, codec=kvd.TEXT)
            case "send":
                return await call(values.send, key, request["type"], request["value"], codec=kvd.TEXT)
            case "lock":
                await call((lock := values.lock(key, ttl=ttl)).acquire)
                self.locks[values.name, key] = lock
                return str(lock.token)
            case "is_held":
                return self.locks[values.name, key].is_held
            case "unlock":
                await call(self.locks.pop((values.name, key)).release)
            case unknown:
                raise ValueError(f"Unknown op: {unknown}")
        return None

    async def serve(self, request: dict[str, Any]) -> None:
        try:
            result = await self.execute(request)
        except kvd.KVError as caught:
            error = next(iter(caught.errors.values())) if isinstance(caught, kvd.PartialError) else caught
            if isinstance(error, kvd.RefusedError):
                write(id=request["id"], error="refused", status=error.status, code=error.code, message=str(error))
            else:
                kind = "unavailable" if isinstance(error, kvd.UnavailableError) else "unknown"
                write(id=request["id"], error=kind, code=error.code, message=str(error))
        else:
            if request["op"] not in ("follow", "watch", "handle"):
                write(id=request["id"], result=result)


async def main() -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(256))
    driver = Driver(json.loads(sys.argv[1]), sys.argv[2])
    tasks: set[asyncio.Task[None]] = set()
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        tasks.add(task := asyncio.create_task(driver.serve(json.loads(line))))
        task.add_done_callback(tasks.discard)
    await driver.call(driver.client.close)
    await asyncio.gather(*tasks)


if __name__ == "__main__":
    asyncio.run(main())
