"""Heavy requests are spread over turns, between which a node serves other clients and its heartbeats."""

import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from http1 import request
from pipelines import metric, put_all, statuses


def turns(node):
    return metric(node, "kvd_turns_total")


@pytest.mark.extended
@pytest.mark.parametrize("clients, outcomes", [(4, {200, 204}), (32, {200, 204, 503})])
def test_edits_take_a_turn_each_however_much_is_queued_behind_them(start, clients, outcomes):
    node = start("--cores", "1", memory="64MiB")
    document = json.dumps({"padding": [0] * 100_000, "n": 0}).encode()
    assert put_all(node, ["/document", "/other"], document) == [201, 201]
    pipeline = [request("POST", "/document?op=incr&at=/n", b"")] * 60 + [request("PUT", "/other", bytes(30_000))] * 60
    before = turns(node)
    with ThreadPoolExecutor(clients) as pool:
        results = list(pool.map(lambda _: statuses(node, pipeline, depth=120), range(clients)))
    assert {status for each in results for status in each} <= outcomes
    edits = sum(each[:60].count(200) for each in results)
    assert node.call("GET", "/document?at=/n").json() == edits >= 240
    assert turns(node) - before > edits


def test_pipelined_reports_are_spread_over_turns(start):
    node = start("--cores", "1")
    before = turns(node)
    assert set(statuses(node, [request("GET", "/v1/usage")] * 600, depth=600)) == {200}
    assert turns(node) - before > 40


@pytest.mark.parametrize("cores", ["1", "4"])
def test_a_full_batch_stops_encoding_values_that_may_not_fit(start, cores):
    node = start("--cores", cores)
    for key, value in ("zeros", bytes(1_000_000)), ("small", b"v"):
        assert node.call("PUT", f"/{key}", value).status == 201
    batch = json.dumps([{"op": "get", "key": key} for key in ["zeros"] * 9999 + ["small"]])
    # Encoding all of them would produce 60 GB, and outlast the connection's timeout.
    results = node.call("POST", "/v1/batch", batch).json()
    assert Counter(each["status"] for each in results) == {200: 3, 413: 9997} and results[-1]["value"] == "v"


def test_a_batch_returns_large_values_of_other_cores_in_order(start):
    node, values = start("--cores", "4", "--shards", "4"), {f"k{n}": f"{n:04}" * 25_000 for n in range(100)}
    assert set(statuses(node, (request("PUT", f"/{key}", value.encode()) for key, value in values.items()))) == {201}
    results = node.call("POST", "/v1/batch", json.dumps([{"op": "get", "key": key} for key in values])).json()
    assert [each["value"] for each in results] == list(values.values())
