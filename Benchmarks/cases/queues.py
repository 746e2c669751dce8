"""Job queues on three nodes, compared with NATS JetStream and Valkey streams, and with a long backlog."""

import json
import re
import time
from abc import ABC, abstractmethod
from contextlib import ExitStack, closing
from functools import partial
from typing import Any

from harness import clusters
from harness.nats import NATSClient
from harness.pipelines import Client, HTTPClient, RESPClient, command
from harness.results import Result, at_least
from harness.scripted import request
from harness.turns import Contender, compare

WORKERS = 32
BATCHES = (1, 100)
BACKLOG = 1000
JOB = "v" * 100
NATS, VALKEY, LONG = "NATS JetStream", "Valkey", "kvd with a long backlog"


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise RuntimeError(f"{what}: expected {expected}, got {actual}")


class Queue(ABC):
    """A subclass creates the queue. Each of its steps checks the previous responses, and returns the next requests."""

    def __init__(self, cluster: clusters.Cluster, client: type[Client], port: int, backlog: int) -> None:
        self.cluster, self._backlog = cluster, backlog
        self._clients = [client(port) for _ in range(WORKERS)]

    def close(self) -> None:
        for client in self._clients:
            client.close()

    @abstractmethod
    def append(self, client: Any, batch: int) -> bytes: ...

    @abstractmethod
    def take(self, client: Any, batch: int) -> bytes: ...

    @abstractmethod
    def acknowledge(self, client: Any, batch: int) -> bytes: ...

    @abstractmethod
    def unfinished(self, client: Any) -> int:
        """The number of jobs that are not acknowledged."""

    def work(self, batch: int, seconds: float) -> int:
        """Returns the number of finished jobs. The backlog stays the same."""
        jobs, end = 0, time.monotonic() + seconds
        while jobs == 0 or time.monotonic() < end:
            for step in self.append, self.take, self.acknowledge:
                for client in self._clients:
                    client.socket.sendall(step(client, batch))
            for client in self._clients:
                client.receive()
            jobs += WORKERS * batch
        clusters.wait_until(f"{self.cluster.name}: all acknowledgements are applied",
                            lambda: self.unfinished(self._clients[0]) == self._backlog)
        return jobs


class KVDQueue(Queue):
    def __init__(self, cluster: clusters.KVDCluster, backlog: int) -> None:
        self._path = cluster.local_log("jobs")
        super().__init__(cluster, HTTPClient, cluster.port, backlog)
        client = self._clients[0]
        client.call(request("PUT", f"{self._path}?group=workers", '{"trim":true}'))
        for _ in range(backlog // BACKLOG):
            client.call(self.append(client, BACKLOG))

    def append(self, client: Client, batch: int) -> bytes:
        return request("POST", f"{self._path}?split=lines", f"{JOB}\n" * batch)

    def take(self, client: Client, batch: int) -> bytes:
        client.receive()
        return request("POST", f"{self._path}?group=workers&op=take&limit={batch}&wait=10s")

    def acknowledge(self, client: Client, batch: int) -> bytes:
        tickets = re.findall(r'"ticket":"([^"]+)"', client.receive().decode())
        expect("jobs taken from kvd", len(tickets), batch)
        return request("POST", f"{self._path}?done={','.join(tickets)}")

    def unfinished(self, client: Client) -> int:
        return json.loads(client.call(request("GET", f"{self._path}?group=workers")))["backlog"]


class NATSQueue(Queue):
    """A work queue with a pull consumer. One node leads both."""

    def __init__(self, cluster: clusters.Cluster) -> None:
        with closing(NATSClient(cluster.port)) as client:
            leader = client.api("STREAM.CREATE.jobs", name="jobs", subjects=["jobs"], storage="memory",
                                retention="workqueue", num_replicas=3)["cluster"]["leader"]
            config = {"durable_name": "workers", "ack_policy": "explicit", "max_ack_pending": -1, "mem_storage": True}

            def has_same_leader() -> bool:
                consumer = client.api("CONSUMER.DURABLE.CREATE.jobs.workers", stream_name="jobs", config=config)
                if consumer["cluster"]["leader"] == leader:
                    return True
                client.api("CONSUMER.DELETE.jobs.workers")
                return False

            clusters.wait_until("a consumer on the leader of the stream", has_same_leader)
            client.pipeline([self.append(client, 1)] * BACKLOG)
        super().__init__(cluster, NATSClient, cluster.members[int(leader.removeprefix("n"))].port, BACKLOG)

    def append(self, client: NATSClient, batch: int) -> bytes:
        return client.publication(b"jobs", JOB.encode()) * batch

    def take(self, client: NATSClient, batch: int) -> bytes:
        for _ in range(batch):
            client.receive()
        return client.publication(b"$JS.API.CONSUMER.MSG.NEXT.jobs.workers", b"%d" % batch)

    def acknowledge(self, client: NATSClient, batch: int) -> bytes:
        """Acknowledgements are processed in order, so one confirmation covers the batch."""
        return b"".join(client.publication(client.receive()[0], wants_reply=number == batch - 1)
                        for number in range(batch))

    def unfinished(self, client: NATSClient) -> int:
        return client.api("STREAM.INFO.jobs")["state"]["messages"]


class ValkeyQueue(Queue):
    """Approximate trimming frees finished jobs, which is cheaper than XDEL."""

    def __init__(self, cluster: clusters.Cluster) -> None:
        super().__init__(cluster, RESPClient, cluster.port, BACKLOG)
        client = self._clients[0]
        client.pipeline([self.append(client, 1)] * BACKLOG)
        client.call(command("XGROUP", "CREATE", "jobs", "workers", 0))

    def append(self, client: Client, batch: int) -> bytes:
        trimming = command("XADD", "jobs", "MAXLEN", "~", BACKLOG + 2 * WORKERS * batch, "*", "v", JOB)
        return command("XADD", "jobs", "*", "v", JOB) * (batch - 1) + trimming

    def take(self, client: Client, batch: int) -> bytes:
        for _ in range(batch):
            client.receive()
        return command("XREADGROUP", "GROUP", "workers", client.socket.fileno(), "COUNT", batch, "STREAMS", "jobs", ">")

    def acknowledge(self, client: Client, batch: int) -> bytes:
        (_, entries), = client.receive()
        expect("jobs taken from Valkey", len(entries), batch)
        return command("XACK", "jobs", "workers", *(entry[0] for entry in entries))

    def unfinished(self, client: Client) -> int:
        fields, = client.call(command("XINFO", "GROUPS", "jobs"))
        group = dict(zip(fields[::2], fields[1::2]))
        return group[b"pending"] + group[b"lag"]


def measure(result: Result, options: Any, queues: dict[str, Queue], batch: int) -> None:
    contenders = {name: Contender(queue.cluster, partial(queue.work, batch)) for name, queue in queues.items()}
    rates = compare(result, options, f"batches of {batch}", contenders)
    jobs = f"jobs per CPU-second in batches of {batch}"
    if NATS in rates:
        contenders["kvd"].judge(result, options, at_least(f"{jobs}, to {NATS}", rates["kvd"].over(rates[NATS]), 1.5))
    if VALKEY in rates:
        bar = at_least(f"{jobs}, to Valkey streams (goal)", rates["kvd"].over(rates[VALKEY]), 1)
        contenders["kvd"].judge(result, options, bar)
    bar = at_least(f"{jobs}, long backlog to short", rates[LONG].over(rates["kvd"]), 0.7)
    contenders[LONG].judge(result, options, bar)


class Queues:
    name = "queues"
    title = "Job queues on three nodes"

    def run(self, options: Any) -> Result:
        result = Result(self.title, ["", "jobs per CPU-s", "range"])
        long_backlog = options.keys(1_000_000)
        with ExitStack() as stack:
            enter = stack.enter_context
            queues: dict[str, Queue] = {name: enter(closing(KVDQueue(enter(clusters.kvd_nodes()), backlog)))
                                        for name, backlog in ((LONG, long_backlog), ("kvd", BACKLOG))}
            if options.has(NATS):
                queues[NATS] = enter(closing(NATSQueue(enter(clusters.nats_nodes()))))
            if options.has(VALKEY):
                queues[VALKEY] = enter(closing(ValkeyQueue(enter(clusters.valkey_with_replicas()))))
            for batch in BATCHES:
                measure(result, options, queues, batch)
        result.notes.append(f"{WORKERS} workers append, take and acknowledge jobs of {len(JOB)} bytes. The backlog is "
                            f"{BACKLOG:,} jobs, or {long_backlog:,} if it is long.")
        return result


CASES = [Queues()]
