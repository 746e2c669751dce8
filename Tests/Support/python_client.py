"""Runs the same tests against both APIs of the Python library, and a proxy that injects faults."""

import asyncio
import contextlib
import inspect
import re
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import kvd
from kvd._effects import Sleep
from node import Node, own_cluster, until

APIS = ("blocking", "asyncio")


def address(node):
    return "%s:%d" % node.address


def no_late_retries():
    """Allows only the immediate retry. A later one that the deadline cuts off would have an unknown outcome."""
    return mock.patch("kvd._core.backoff", lambda attempt: Sleep(60))


class Synchronous:
    """Presents an object of the asyncio API, whose event loop runs on another thread, like the blocking one."""

    def __init__(self, target, loop):
        self._target, self._loop = target, loop

    def _wait(self, awaitable):
        async def wait():
            return await awaitable

        return asyncio.run_coroutine_threadsafe(wait(), self._loop).result()

    def __getattr__(self, name):
        member = getattr(self._target, name)
        if not callable(member):
            return member

        def call(*args, **kwargs):
            result = member(*args, **kwargs)
            if inspect.iscoroutine(result):
                return self._wait(result)
            is_asynchronous = inspect.isasyncgen(result) or type(result).__name__.startswith("Async")
            return Synchronous(result, self._loop) if is_asynchronous else result

        return call

    def __iter__(self):
        return self

    def __next__(self):
        try:
            return self._wait(anext(self._target))
        except StopAsyncIteration:
            raise StopIteration from None

    def __enter__(self):
        self._wait(self._target.__aenter__())
        return self

    def __exit__(self, *details):
        self._wait(self._target.__aexit__(*details))


@contextlib.contextmanager
def clients(api):
    """Yields a function that creates clients of this API, which are closed at the end."""
    loop = asyncio.new_event_loop()
    errors, created = [], []
    loop.set_exception_handler(lambda _, context: errors.append(context))
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()

    def connect(nodes, **options):
        client = kvd.Client(nodes, **options) if api == "blocking" else Synchronous(
            kvd.AsyncClient(nodes, **options), loop)
        created.append(client)
        return client

    try:
        yield connect
    finally:
        for client in created:
            client.close()
        # Lets the finalizers of abandoned iterators start.
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loop).result()
        until(lambda: not asyncio.all_tasks(loop), "closing a client ends its tasks")
        asyncio.run_coroutine_threadsafe(loop.shutdown_asyncgens(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
    assert not errors, errors


def background(function, *args, **kwargs):
    """Returns the future of a call on its own thread."""
    pool = ThreadPoolExecutor(1)
    future = pool.submit(function, *args, **kwargs)
    pool.shutdown(wait=False)
    return future


@contextlib.contextmanager
def three_nodes(*arguments):
    name = own_cluster()
    with ThreadPoolExecutor(3) as pool:
        nodes = list(pool.map(lambda _: Node("--cluster", name, "--expect", "3", "--cores", "1", *arguments,
                                             memory="128MiB"), range(3)))
    try:
        until(lambda: sum(member["replicas"] for member in nodes[0].call("GET", "/v1/cluster").json()["members"])
              == 3 * 1024, "all replicas are in sync", 20)
        yield nodes
    finally:
        for node in nodes:
            node.process.kill()
            node.process.wait(20)


class Proxy:
    """A TCP proxy. `on_request` and `on_response` get each chunk, and return what to forward; None disconnects."""

    def __init__(self, node, target=None):
        self.target = target or node.address
        self.on_request = self.on_response = lambda data: data
        self.requests = []
        self._sockets = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = "%s:%d" % self._listener.getsockname()
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                self._sockets.append(client)
                try:
                    server = socket.create_connection(self.target)
                except OSError:
                    client.close()
                    continue
                self._sockets.append(server)
                for pair in (client, server, True), (server, client, False):
                    pair[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._forward, args=pair, daemon=True).start()

    def _forward(self, source, destination, is_request):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if is_request:
                    self.requests.append(data)
                if (data := (self.on_request if is_request else self.on_response)(data)) is None:
                    break
                destination.sendall(data)
        self._shut(source, destination)

    def _shut(self, *sockets):
        for each in sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def disconnect(self):
        self._shut(*self._sockets)

    def block(self):
        """Ends all connections, and new ones until `restore`."""
        self.on_request = lambda data: None
        self.disconnect()

    def restore(self):
        self.on_request = self.on_response = lambda data: data

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._shut(self._listener, *self._sockets)
        for each in self._listener, *self._sockets:
            each.close()


def session_keys(proxy):
    """The session, sequence number and floor of each request."""
    found = re.findall(rb"Idempotency-Key: kvd~(.{12})(.{8})(.{8})\r", b"".join(proxy.requests))
    return [(name, int(sequence, 16), int(floor, 16)) for name, sequence, floor in found]


def lose_next_write(proxy):
    proxy.on_response = lambda data: proxy.restore() if re.search(rb"ETag|kvd.batch", data) else data
