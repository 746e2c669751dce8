"""Consumer groups keep their promise through failovers, moves, crashes, restores and full memory."""

import itertools
import random
import signal
import threading
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

import streams
from commands import Commands
from data_directories import Site, kill, metric, stop
from http1 import Closed
from maps import call, settled_nodes, until_settled
from node import Node, lasts, until
from queues import Queue, positions

extended = pytest.mark.extended


class Traffic:
    """Producers and workers that repeat each request at any node. No delivery times out, so none may be repeated."""

    def __init__(self, nodes: list[Node], query: str = "") -> None:
        self.nodes, self.query = nodes, query
        self.queues = [Queue(nodes[0]).configure(timeout="1h", trim=True) for _ in range(8)]
        self.added: list[str] = []
        self.finished: list[str] = []
        self.is_over = threading.Event()

    def post(self, target: str, body: bytes = b"") -> dict:
        def attempt() -> dict | None:
            with suppress(Closed, OSError), random.choice(self.nodes).connect(timeout=3) as connection:
                response = connection.call("POST", target + self.query, body, headers)
                assert response.status in (200, 201, 503, 504), (target, response.body)
                return response.json() if response.status < 300 else None
            return None

        headers = {"Idempotency-Key": uuid.uuid4().hex}
        return until(attempt, target, 40, every=0.05)

    def work(self, queue: Queue) -> None:
        while not self.is_over.wait(0.03):
            values = [uuid.uuid4().hex * 8 for _ in range(3)]
            self.post(f"{queue.path}?split=lines", "\n".join(values).encode())
            self.added += values
            if messages := self.post(f"{queue.target}&op=take&limit=4&wait=100ms")["messages"]:
                assert self.post(f"{queue.path}?done={','.join(each['ticket'] for each in messages)}") == {"stale": []}
                self.finished += [each["value"] for each in messages]

    def progress(self) -> None:
        count = len(self.finished)
        until(lambda: len(self.finished) > count + 200, "jobs are finished", 40)

    @contextmanager
    def checked(self) -> Iterator["Traffic"]:
        with ThreadPoolExecutor(16) as pool:
            results = pool.map(self.work, self.queues * 2)
            try:
                self.progress()
                yield self
                self.progress()
            finally:
                self.is_over.set()
                list(results)
        for queue in (each.at(self.nodes[-1]) for each in self.queues):
            self.finished += [each["value"] for each in queue.drain()]
            assert queue.figures() == (0, 0, 0)
        assert Counter(self.finished) == Counter(self.added)


@pytest.mark.parametrize("count, fault", [(3, "kill"), (3, "replace"), *(
    pytest.param(*each, marks=extended) for each in [(1, "join"), (3, "pause"), (6, "kill"), (6, "replace")])])
def test_each_job_is_finished_once_while_the_cluster_changes(io: str, count: int, fault: str) -> None:
    with streams.nodes(io, count) as (nodes, join):
        until_settled(nodes)
        with Traffic(nodes).checked():
            if fault == "kill":
                kill(nodes[:1])
            elif fault == "pause":
                nodes[0].send_signal(signal.SIGSTOP)
                lasts(4)
                nodes[0].send_signal(signal.SIGCONT)
            else:
                join()
                if fault == "replace":
                    stop(nodes[:1])


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=extended)])
def test_synced_requests_survive_a_crash_of_all_nodes(site: Site, count: int) -> None:
    arguments = ("--expect", str(count))
    nodes = site.start(*range(count), arguments=arguments)
    until_settled(nodes)
    with Traffic(nodes, "&sync=true").checked() as traffic:
        for _ in range(2):
            kill(nodes)
            nodes[:] = site.start(*range(count), arguments=arguments)
            traffic.progress()


def prepare(node: Node) -> tuple[Queue, list[dict]]:
    """A queue with 100 requeued, 500 dead, 100 finished, 100 held and 200 new messages; and the held ones."""
    queue = Queue(node).configure(attempts=1, timeout="1h", trim=True)
    queue.add(f"{n:0300}" for n in range(1, 1001))
    for _ in range(3):
        queue.update("retry", queue.take(200))
    queue.update("done", queue.take(100))
    held = queue.take(100)
    queue.post("requeue", limit=100)
    Queue(node, queue.log, "late").configure(**{"from": 991})
    Queue(node, "empty").configure(attempts=7)
    return queue, held


def check(queue: Queue, held: list[dict]) -> None:
    assert queue.figures() == (400, 100, 500)
    assert [int(each["value"]) for each in queue.dead_letters()] == list(range(101, 601))
    assert [int(each["value"]) for each in queue.drain()] == [*range(1, 101), *range(801, 1001)]
    queue.update("done", held)
    assert positions(Queue(queue.node, queue.log, "late").drain()) == list(range(991, 1001))
    assert Queue(queue.node, "empty").status()["attempts"] == 7
    until(lambda: call(queue.node, "GET", queue.path)["first"] > 950, "the log is trimmed")


def run(node: Node, *arguments: str | Path) -> None:
    done = Commands(node).run(*arguments)
    assert done.returncode == 0, done.stderr


def test_a_snapshot_includes_groups(io: str, start: Callable[..., Node], tmp_path: Path) -> None:
    file = tmp_path / "backup.kvd"
    with settled_nodes(io, 3) as nodes:
        queue, held = prepare(nodes[0])
        run(nodes[1], "snapshot", file)
        check(queue, held)
        run(nodes[2], "restore", file, "--replace")
        check(queue, held)
    fresh = start()
    for _ in range(2):
        run(fresh, "restore", file)
    check(queue.at(fresh), held)
    run(fresh, "restore", file)
    assert queue.at(fresh).figures() == (0, 0, 500)
    check(queue.at(start("--restore", str(file))), held)


@extended
def test_a_large_group_is_restored_and_moves_to_new_nodes(io: str, tmp_path: Path) -> None:
    with streams.nodes(io, 3) as (nodes, join):
        until_settled(nodes)
        queue = Queue(nodes[0]).configure(attempts=1, timeout="1h", trim=True)
        for values in [["x" * 500_000]] * 3 + [["y"] * 3000]:
            queue.add(values)
        queue.drain("retry")
        queue.add(range(10_000))
        held = queue.drain("touch")
        run(nodes[0], "snapshot", tmp_path / "backup.kvd")
        run(nodes[0], "restore", tmp_path / "backup.kvd", "--replace")
        for old in nodes[:3]:
            queue = queue.at(join())
            stop([old])
        for first in range(40):
            queue.update("done", held[first::40])
        assert queue.post("requeue") == {"count": 3003}
        assert [len(each["value"]) for each in queue.drain()] == [500_000] * 3 + [1] * 3000
        assert queue.figures() == (0, 0, 0)


def test_a_data_directory_includes_groups(site: Site, start: Callable[..., Node], tmp_path: Path) -> None:
    nodes, fresh = site.start(1), start()
    queue, held = prepare(nodes[0])
    stop(nodes)
    run(fresh, "snapshot", tmp_path / "rescued.kvd", "--from", site.folder / "1")
    run(fresh, "restore", tmp_path / "rescued.kvd")
    check(queue.at(fresh), held)
    check(queue.at(site.start(1)[0]), held)


def fill(queue: Queue, size: int) -> int:
    """Appends until the memory is full, and returns the number of messages."""
    count = 0
    for lines in max(1, 100_000 // size), 1:
        body = ("x" * size + "\n") * lines
        while (response := queue.node.call("POST", f"{queue.path}?split=lines", body)).status == 201:
            count += lines
        response.problem(507)
    return count


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=extended)])
@pytest.mark.parametrize("size, failures", [(2000, 0), (2000, 50), (500_000, 1)])
def test_a_full_node_drains_its_queue(io: str, count: int, size: int, failures: int) -> None:
    with settled_nodes(io, count, memory="32MiB") as nodes:
        queue = Queue(nodes[0]).configure(trim=True, attempts=1)
        added = fill(queue, size)
        if failures:
            queue.update("retry", queue.take(failures))
        assert len(queue.drain()) == added - failures
        until(lambda: not queue.take() and call(nodes[0], "GET", f"{queue.path}?limit=1")["first"] > added * 0.9,
              "the log is trimmed", every=0.2)
        until(lambda: nodes[0].call("POST", queue.path, "x" * size).status == 201, "appends succeed again")
        assert queue.figures() == (1, 0, failures)


def fail_until_blocked(queue: Queue) -> None:
    while (response := queue.node.call("POST", f"{queue.target}&op=take&limit=200&wait=2s", b"")).status == 200:
        assert response.json()["messages"], queue.status()
        queue.update("retry", response.json()["messages"])
    assert "op=discard" in response.problem(507)["detail"]


def test_takes_report_dead_letters_that_block_a_group(io: str) -> None:
    with settled_nodes(io, 1, memory="32MiB") as (node,):
        queue = Queue(node).configure(attempts=1)
        fill(queue, 1000)
        fail_until_blocked(queue)
        queue.post("requeue")
        assert queue.take()


@pytest.mark.extended
def test_a_cache_that_is_full_of_jobs_refuses_appends_at_once(io: str) -> None:
    with settled_nodes(io, 3, "--evict", "lru", memory="32MiB") as nodes:
        queue = Queue(nodes[0]).configure(trim=True)
        added = fill(queue, 2000)
        assert len(queue.drain()) == added


@extended
@pytest.mark.parametrize("remedy", ["discard", "requeue", "delete"])
def test_a_node_that_is_full_of_dead_letters_can_be_emptied(io: str, remedy: str) -> None:
    with settled_nodes(io, 1, memory="32MiB") as (node,):
        queue = Queue(node).configure(trim=True, attempts=1)
        fill(queue, 200)
        fail_until_blocked(queue)
        if remedy == "delete":
            assert node.call("DELETE", queue.target).status == 204
            return
        while queue.post(remedy)["count"]:
            pass
        queue.drain()
        assert queue.figures() == (0, 0, 0)


@pytest.mark.extended
@pytest.mark.parametrize("count", [1, pytest.param(3, marks=extended)])
def test_a_queue_that_keeps_up_passes_more_than_the_memory(io: str, count: int) -> None:
    with settled_nodes(io, count, memory="32MiB") as nodes:
        queue = Queue(nodes[0]).configure(trim=True)
        for _ in range(700):
            queue.add(["x" * 2000] * 50)
            queue.update("done", queue.take(50))
        until(lambda: all(metric(node, "kvd_log_live_bytes") < 100_000 for node in nodes), "the messages are freed")


@extended
def test_deleted_groups_and_logs_leave_nothing(io: str) -> None:
    with settled_nodes(io, 3) as nodes:
        for number, node in zip(range(20), itertools.cycle(nodes)):
            queue, _ = prepare(node)
            queue.take(70)
            if number % 2:
                assert node.call("DELETE", queue.target).status == 204
            until(lambda queue=queue: queue.node.call("DELETE", queue.path).status == 204, "the log is deleted")
            assert node.call("DELETE", Queue(node).configure().target).status == 204
        assert nodes[0].call("DELETE", "/v1/logs/empty").status == 204
        assert call(nodes[0], "GET", "/v1/logs")["logs"] == []
        # A partition keeps one record of 80 bytes for all its deleted logs that had messages.
        until(lambda: all(metric(node, "kvd_log_live_bytes") <= 20 * 80 for node in nodes), "all is freed", 30, 0.5)
