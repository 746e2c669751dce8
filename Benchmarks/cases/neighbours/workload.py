"""What the workloads for kvd and Valkey share."""

import socket
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from typing import Any

from harness.clusters import wait_until

MB = 1_000_000
VALUE = "v" * 100

Round = Callable[[], object]
# A workload yields one function per round. Only that function is measured, not the code between the yields.
Rounds = Generator[Round, None, None]


@dataclass(frozen=True)
class Sizes:
    keys: int  # in the large map
    removals: int  # keys that expire, or are deleted or evicted, in one round
    crowd: int  # watchers, long polls or logs
    depth: int  # pipelined operations on a large value
    cache: int  # MiB of memory for the full cache
    evictor: int  # MB of the value that is written to the full cache
    seconds: float  # the minimum duration of a round that repeats its requests


@dataclass
class Session:
    """A neighbour's access to the measured node."""

    cluster: Any
    client: Any
    sizes: Sizes
    loaded: set[object] = field(default_factory=set)

    def load(self, dataset: Callable[["Session"], None]) -> None:
        """Loads a dataset unless the cluster already has it."""
        if dataset not in self.loaded:
            dataset(self)
            self.loaded.add(dataset)

    def repeat(self, operation: Round) -> Round:
        def run() -> None:
            end = time.monotonic() + self.sizes.seconds
            operation()
            while time.monotonic() < end:
                operation()

        return run

    def rounds(self, operation: Round) -> Rounds:
        while True:
            yield self.repeat(operation)

    def pipelined(self, requests: Sequence[bytes]) -> Rounds:
        return self.rounds(lambda: self.client.pipeline(requests))

    def concurrent(self, request: bytes, count: int) -> Rounds:
        with self.connections(count) as clients:
            def run() -> None:
                send_each(clients, [request] * count)
                for client in clients:
                    client.receive()

            yield from self.rounds(run)

    @contextmanager
    def connections(self, count: int) -> Iterator[list[Any]]:
        with ExitStack() as stack:
            yield [stack.enter_context(closing(type(self.client)(self.cluster.port))) for _ in range(count)]


Workload = Callable[[Session], Rounds]


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise RuntimeError(f"{what}: expected {expected}, got {actual}")


def names(count: int, prefix: str = "key") -> list[str]:
    return [f"{prefix}{number:07}" for number in range(count)]


def chunks(items: list[Any], size: int) -> Iterator[list[Any]]:
    return (items[start:start + size] for start in range(0, len(items), size))


def send_each(clients: list[Any], requests: list[bytes]) -> None:
    for client, request in zip(clients, requests):
        client.socket.sendall(request)


def disconnect(clients: list[Any]) -> None:
    """Returns when the server has closed all connections too."""
    for client in clients:
        client.socket.shutdown(socket.SHUT_WR)
    for client in clients:
        client.input.read()


def expiring(store: Callable[[float], None], remaining: Callable[[], int]) -> Rounds:
    """`store` writes keys that expire at a given Unix time. A first call shows how long that takes."""
    began = time.time()
    store(began + 3600)
    duration = time.time() - began
    while True:
        began = time.time()
        deadline = began + 1.3 * duration + 0.1
        store(deadline)
        duration = time.time() - began
        if (wait := deadline - 0.02 - time.time()) > 0:
            time.sleep(wait)
            yield lambda: wait_until("expiry", lambda: remaining() == 0)


def idle(session: Session) -> Rounds:
    return session.rounds(lambda: time.sleep(session.sizes.seconds))
