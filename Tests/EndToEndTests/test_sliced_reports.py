"""Reports about many logs and groups take several turns, and are still complete."""

import re

from http1 import request
from maps import call
from node import until
from pipelines import statuses
from queues import Queue


def figures(response, name):
    """The values of a metric of groups, by log."""
    lines = re.findall(rf'^{name}{{log="(.+)",group="g"}} (\d+)$', response.body.decode(), re.MULTILINE)
    assert len(dict(lines)) == len(lines)
    return {log: int(value) for log, value in lines}


def test_other_requests_run_while_metrics_count_timed_out_deliveries(start):
    node, taken = start("--cores", "1"), 2560
    queues = [Queue(node).configure(timeout="4s", attempts=1) for _ in range(8)]
    for queue in queues:
        queue.add(range(taken))
        assert sum(len(queue.take(256)) for _ in range(taken // 256)) == taken
    until(lambda: all(queue.figures() == (0, 0, taken) for queue in queues), "all have timed out", 30)
    with node.connect() as connection:
        connection.send(request("GET", "/metrics") + b"".join(request("POST", each.path, b"m") for each in queues))
        response = connection.response()
    assert figures(response, "kvd_group_dead_letters") == {queue.log: taken for queue in queues}
    # The first groups were counted before the appends, and the last ones after them.
    assert set(figures(response, "kvd_group_backlog").values()) == {0, 1}


def test_metrics_show_at_most_100_groups_of_a_shard(start):
    node = start("--cores", "1")
    assert set(statuses(node, (request("PUT", f"/v1/logs/l{number}?group=g", b"") for number in range(130)))) == {201}
    assert len(figures(node.call("GET", "/metrics"), "kvd_group_backlog")) == 100


def test_pages_of_many_logs_skip_deleted_ones_and_repeat_none(start):
    node, names = start("--cores", "2"), [f"l{number:04}" for number in range(6000)]
    assert set(statuses(node, (request("POST", f"/v1/logs/{name}", b"m") for name in names))) == {201}
    assert set(statuses(node, (request("DELETE", f"/v1/logs/{name}") for name in names[:500]))) == {204}
    limited = (request("PUT", f"/v1/logs/{name}", b'{"keep":{"messages":5}}') for name in names[500::7])
    assert set(statuses(node, limited)) == {200}
    page = call(node, "GET", "/v1/logs?limit=2")
    assert ([log["name"] for log in page["logs"]], page["next"]) == (names[500:502], names[501])
    found, after = [], ""
    while after is not None:
        page = call(node, "GET", f"/v1/logs?after={after}")
        found, after = found + [(log["name"], log["messages"]) for log in page["logs"]], page["next"]
    assert found == [(name, 1) for name in names[500:]]
