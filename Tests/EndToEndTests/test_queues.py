"""Consumer groups over HTTP, without failures of nodes."""

import base64
import json
import random
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from commands import with_tokens
from maps import call, settled_nodes
from node import Node, until
from queues import Queue, positions, waiting


@pytest.fixture(scope="module", params=[1, 3, pytest.param(6, marks=pytest.mark.extended)])
def nodes(io: str, request: pytest.FixtureRequest) -> Iterator[list[Node]]:
    with settled_nodes(io, request.param, memory="128MiB") as started:
        yield started


@pytest.fixture
def queue(nodes: list[Node]) -> Queue:
    return Queue(nodes[-1]).configure(trim=True)


def test_messages_are_taken_oldest_first_at_any_node(nodes: list[Node], queue: Queue) -> None:
    assert queue.take() == []
    queue.add(range(20))
    taken = [message for node in nodes for message in queue.at(node).take(2)]
    assert [(each["value"], each["attempt"]) for each in taken] == [(str(n), 1) for n in range(2 * len(nodes))]
    assert queue.figures() == (20, len(taken), 0)
    for node in nodes:
        queue.at(node).update("done", taken)
    assert positions(taken + queue.drain()) == list(range(1, 21))
    assert queue.status() == {"group": "g", "timeout": "30s", "attempts": 5, "trim": True, "backlog": 0, "taken": 0,
                              "age_ms": 0, "dead": 0}


def test_groups_are_independent_and_the_slowest_limits_trimming(queue: Queue) -> None:
    queue.add(["x" * 1000] * 100)
    slow, late = (Queue(queue.node, queue.log, name).configure(**{"from": start})
                  for name, start in [("slow.1", 41), ("late", "now")])
    assert len(queue.drain()) == 100 and late.take() == []
    groups = call(queue.node, "GET", f"{queue.path}?groups=true")["groups"]
    assert {each["group"]: each["backlog"] for each in groups} == {"g": 0, "late": 0, "slow.1": 60}
    assert positions(slow.drain()) == list(range(41, 101))
    until(lambda: call(queue.node, "GET", queue.path)["first"] > 90, "the log is trimmed")


def test_a_message_returns_after_its_timeout_and_its_old_ticket_is_refused(queue: Queue) -> None:
    queue.add("ab")
    kept, lost = queue.take(), queue.take(ttl="100ms")
    again = queue.take(wait="10s")
    assert [(each["position"], each["attempt"]) for each in again] == [(2, 2)]
    for action in "done", "retry", "touch":
        queue.send(action, lost).problem(409)
    assert queue.send("done", kept + lost).json() == {"stale": [2]}
    assert queue.figures() == (1, 1, 0)


def test_touch_and_delay_postpone_the_next_delivery(queue: Queue) -> None:
    queue.add("abc")
    touched, delayed, soon = queue.take(3, ttl="50ms")
    queue.update("touch", [touched])
    queue.update("retry", [delayed], delay="1h")
    queue.update("retry", [soon], delay="200ms")
    assert positions(queue.take(3, wait="10s")) == [3]


def test_a_repeated_take_returns_the_same_messages(nodes: list[Node], queue: Queue) -> None:
    queue.add(["x" * 5000] * 6)
    bodies = {node.call("POST", f"{queue.target}&op=take&limit=3", b"", {"Idempotency-Key": "k"}).body
              for node in nodes * 2}
    assert len(bodies) == 1 and queue.figures() == (6, 3, 0)


def test_one_append_serves_all_waiting_workers(nodes: list[Node], queue: Queue) -> None:
    workers = [waiting(node, "POST", f"{queue.target}&op=take&wait=30s") for node in (nodes * 6)[:6]]
    queue.add(range(6))
    assert sorted(positions(each.response().json()["messages"]) for each in workers) == [[n] for n in range(1, 7)]


@pytest.mark.both_backends
def test_a_worker_that_has_disconnected_takes_nothing(nodes: list[Node], queue: Queue) -> None:
    for node in nodes:
        waiting(node, "POST", f"{queue.target}&op=take&wait=30s").close()
    with waiting(nodes[0], "POST", f"{queue.target}&op=take&wait=10s") as worker:
        queue.add("a")
        assert [each["attempt"] for each in worker.response().json()["messages"]] == [1]


@pytest.mark.parametrize("query", ["", "?group=g"], ids=["log", "group"])
def test_deletion_ends_waits_and_invalidates_tickets(queue: Queue, query: str) -> None:
    queue.add("a")
    old = queue.take()
    with waiting(queue.node, "POST", f"{queue.target}&op=take&wait=30s") as worker:
        assert queue.node.call("DELETE", queue.path + query).status == 204
        worker.response().problem(404)
    queue.configure().add("b")
    assert positions(queue.take()) == [1]
    queue.send("done", old).problem(409)


def test_dead_letters_outlive_trimming_and_can_be_requeued_and_discarded(queue: Queue) -> None:
    values = [f"{n:0100}" for n in range(1000)]
    queue.configure(attempts=2).add(values)
    taken = queue.drain("retry")
    assert len(taken) == 2000 and queue.figures() == (0, 0, 1000)
    until(lambda: call(queue.node, "GET", queue.path)["first"] > 900, "the log is trimmed")
    assert [each["value"] for each in queue.dead_letters()] == values
    queue.send("done", taken[-1:]).problem(409)
    assert queue.post("requeue", limit=300) == {"count": 300}
    queue.node.call("POST", f"{queue.target}&op=discard").problem(409)
    assert [(each["value"], each["attempt"]) for each in queue.drain()] == [(value, 1) for value in values[:300]]
    assert queue.post("discard") == {"count": 256}
    assert queue.post("requeue") == {"count": 444} and len(queue.drain("retry")) == 888
    assert [each["value"] for each in queue.dead_letters()] == values[556:]
    assert queue.node.call("DELETE", queue.target).status == 204
    assert queue.configure().dead_letters() == []


def test_a_dead_letter_stays_dead_although_no_worker_has_polled(queue: Queue) -> None:
    queue.configure(attempts=1).add("a")
    taken = queue.take(ttl="10ms")
    until(lambda: queue.figures() == (0, 0, 1), "it is a dead letter")
    queue.send("touch", taken).problem(409)
    assert queue.configure(attempts=5).figures() == (0, 0, 1)


def test_many_dead_letters_do_not_hide_a_message_that_is_due(queue: Queue) -> None:
    queue.configure(attempts=2).add(range(601))
    last_attempts = []
    for _ in range(3):
        queue.update("retry", queue.take(200))
        last_attempts.append(queue.take(200))
    for messages in [queue.take(), *last_attempts]:
        queue.update("retry", messages)
    assert positions(queue.take()) == [601]


@pytest.mark.parametrize("size", [0, 100, 70_000, 1 << 20])
def test_binary_messages_are_delivered_unchanged_also_as_dead_letters(queue: Queue, size: int) -> None:
    value = random.Random(size).randbytes(size)
    queue.configure(attempts=1)
    for _ in range(2):
        assert queue.node.call("POST", queue.path, value, {"Content-Type": "image/x-raw"}).status == 201
    seen = queue.drain("retry") + queue.dead_letters()
    queue.post("requeue")
    seen += queue.drain()
    assert [(each["type"], base64.b64decode(each["value"]) == value) for each in seen] == [("image/x-raw", True)] * 6


def test_a_full_take_can_be_acknowledged_in_one_request(nodes: list[Node]) -> None:
    queue = Queue(nodes[0], group="thumbnails").configure()
    queue.add(range(300))
    queue.update("done", queue.take(1000))
    assert queue.figures() == (44, 0, 0)


def test_ten_thousand_delayed_retries_are_the_limit(queue: Queue) -> None:
    queue.add(range(10_050))
    delayed = queue.drain("retry", delay="1h")
    assert queue.figures() == (10_050, 10_000, 0)
    random.Random(1).shuffle(delayed)
    queue.update("done", delayed[:200])
    assert positions(queue.drain()) == list(range(10_001, 10_051))
    for first in range(200, 10_000, 200):
        queue.update("done", delayed[first:first + 200])
    assert queue.figures() == (0, 0, 0)


@pytest.mark.parametrize("keep", [{"messages": 10}, {"bytes": 10_000}, {"messages": 10, "age": "1ms"}], ids=str)
def test_retention_refuses_appends_and_drops_no_job(queue: Queue, keep: dict) -> None:
    call(queue.node, "PUT", queue.path, json.dumps({"keep": keep}))
    for _ in range(2):
        statuses = [queue.node.call("POST", queue.path, "x" * 1000).status for _ in range(15)]
        assert set(statuses[:8]) == {201} and set(statuses[10:]) == {429}
        assert len(queue.drain()) == statuses.count(201)


def test_one_node_reports_the_metrics_of_a_group(nodes: list[Node], queue: Queue) -> None:
    queue.configure(attempts=1).add("abc")
    queue.update("retry", queue.take())
    lines = [line for node in nodes for line in node.call("GET", "/metrics").body.decode().splitlines()]
    for name, value in ("backlog", 2), ("dead_letters", 1):
        assert lines.count(f'kvd_group_{name}{{log="{queue.log}",group="g"}} {value}') == 1


BAD_POSTS = ["group=g", "group=", "op=take", "groups=true", "group=g&op=delete", "group=g&op=requeue&wait=1s", "done=",
             "done=g", "done=g.0.0.1", "done=g.1.0.-1", "done=.1.0.1", "done={0},", "done={0},h.1.0.1",
             "done={0}&retry={0}", "done={0}&delay=1s", "retry={0}&delay=-1s", "touch={0}&ttl=0",
             f"done=g.{2**63}.0.1", "retry={0}&delay=99999999999999999999h",
             *(f"group=g&op=take&{rest}" for rest in ["limit=0", "limit=x", "ttl=0", "wait=x", "x=1", "group=h",
                                                      "limit=1%0Attl=1s", "op=discard", "done={0}"])]
BAD_SETTINGS = ["x", "[1]", '{"x":1}', '{"timeout":0}', '{"timeout":[]}', '{"timeout":"\\ud800"}', '{"attempts":0}',
                '{"attempts":1.5}', '{"attempts":{}}', '{"attempts":2,"trim":"x"}', '{"from":-1}',
                '{"attempts":1,"attempts":2}', '{"timeout":"1s\\nop=delete"}']


def test_bad_requests_are_refused_and_change_nothing(queue: Queue) -> None:
    queue.add("ab")
    taken, before = queue.take(), queue.status()
    requests = [("POST", query.format(taken[0]["ticket"]), "") for query in BAD_POSTS]
    requests += [("PUT", "group=g", body) for body in BAD_SETTINGS]
    requests += [("PUT", f"group={name}", "") for name in ("", "a%00b", "a,b", "a%22b", "x" * 65, "g&op=delete")]
    requests += [("DELETE", text, None) for text in ("group=", "group", "groups=true", "grop=g", "group=g&state=dead")]
    requests += [("GET", f"group=g&{query}", None) for query in ("op=take", "state=x", "state=dead&from=-1")]
    for method, query, body in requests:
        assert queue.node.call(method, f"{queue.path}?{query}", body).status == 400, (method, query, body)
    for ticket in "g.1.0.1", "g.2.0.1", "g.1.1.1":
        queue.send("done", [{"ticket": ticket}]).problem(409)
    assert queue.status() | {"age_ms": 0} == before | {"age_ms": 0}
    queue.update("touch", taken)


def test_a_log_has_at_most_32_groups(queue: Queue) -> None:
    assert [queue.node.call("PUT", f"{queue.path}?group={n:064}", "").status for n in range(32)] == [201] * 31 + [400]


def test_roles_and_prefixes_apply_to_groups(start: Callable[..., Node], tmp_path: Path) -> None:
    grants = ["admin {} other", "read {}", "write {} jobs", "admin {}"]
    node = with_tokens(start, tmp_path, "\n".join(grant.format(str(n) * 20) for n, grant in enumerate(grants)))
    for method, query, refused, status in [
            ("PUT", "group=g", 3, 201), ("GET", "group=g&state=dead", 1, 200), ("POST", "group=g&op=take", 2, 200),
            ("POST", "done=g.1.0.1", 2, 409), ("POST", "group=g&op=discard", 2, 200), ("DELETE", "group=g", 3, 204)]:
        assert [node.call(method, f"/v1/logs/jobs?{query}", None, {"Authorization": f"Bearer {str(n) * 20}"}).status
                for n in range(refused + 1)] == [403] * refused + [status], (method, query)


@pytest.mark.parametrize("protocol", ["http", "frames"])
def test_one_request_deletes_a_log_with_many_dead_letters(queue: Queue, protocol: str) -> None:
    queue.configure(attempts=1).add(range(600))
    queue.drain("retry")
    if protocol == "http":
        for _ in range(2):
            assert queue.node.call("DELETE", queue.path, None, {"Idempotency-Key": queue.log}).status == 204
    else:
        set_log = 15
        with queue.node.frames() as connection:
            assert connection.one(set_log, queue.log.encode()).status == 204
    queue.node.call("GET", queue.target).problem(404)


def test_a_take_that_is_repeated_too_late_gets_a_new_ticket(queue: Queue) -> None:
    def take() -> list[dict]:
        target = f"{queue.target}&op=take&ttl=1ms&wait=10s"
        return queue.node.call("POST", target, b"", {"Idempotency-Key": "k"}).json()["messages"]

    queue.add("a")
    first = take()
    second = until(lambda: [each for each in take() if each["attempt"] > first[0]["attempt"]], "the message returns")
    queue.send("done", first).problem(409)
    queue.update("done", second)
