"""Atomic batches: all or nothing, for clients of any node, while the node that executes them is killed."""

import json
import random
import threading

import pytest

from http1 import Closed
from node import lasts, until

HOSTS = 3
ACCOUNTS = [f"a{number}" for number in range(8)]


def batch(node, *operations):
    """Has a node, or whoever is at the other end of a connection, execute operations on the map `bank`, all or none."""
    body = {"atomic": True, "operations": [{"map": "bank", **operation} for operation in operations]}
    return node.call("POST", "/v1/batch", json.dumps(body).encode())


def read(node):
    """Accounts and their etags, at one moment."""
    answer = batch(node, *({"op": "get", "key": key} for key in ACCOUNTS))
    return answer.json() if answer.status == 200 else None


def test_conditions_and_refusals(node):
    refused = batch(node, {"op": "put", "key": "a", "value": 1})
    assert refused.status == 409 and '{"mode":"atomic"}' in refused.json()["detail"]
    assert node.call("PUT", "/v1/maps/bank", '{"mode":"atomic"}').status == 200
    made = batch(node, {"op": "put", "key": "a", "value": 1, "if-none-match": "*"}, {"op": "incr", "key": "b"})
    assert made.status == 200 and [result["status"] for result in made.json()] == [201, 201]
    tag = made.json()[0]["etag"]
    assert node.call("GET", "/v1/maps/bank/a").header("ETag") == f'"{tag}"'
    for wrong in ("1-1-1", '"1-1-1"'):
        answer = batch(node, {"op": "delete", "key": "b"}, {"op": "put", "key": "a", "value": 2, "if-match": wrong})
        assert answer.status == 412 and "operations[1]" in answer.json()["detail"]
    assert node.call("GET", "/v1/maps/bank/b").body == b"1"
    for right in (tag, f'"{tag}"'):
        answer = batch(node, {"op": "put", "key": "a", "value": 2, "if-match": right}, {"op": "incr", "key": "b"})
        assert answer.status == (200 if right == tag else 412)
    assert node.call("GET", "/v1/maps/bank/b").body == b"2"


def test_the_query_may_say_it(node):
    assert node.call("PUT", "/v1/maps/cart", '{"mode":"atomic"}').status == 200
    operations = '[{"op":"put","map":"cart","key":"x","value":"1"},{"op":"get","map":"cart","key":"x"}]'
    said = node.call("POST", "/v1/batch?atomic=true", operations)
    assert [result["status"] for result in said.json()] == [201, 200]


@pytest.mark.extended
def test_transfers_are_whole_while_owners_are_killed(cluster):
    nodes = cluster.start_in_step("--expect", "3")
    assert nodes[0].call("PUT", "/v1/maps/bank", '{"mode":"atomic"}').status == 200
    until(lambda: all(node.call("GET", "/v1/maps/bank").json()["settings"]["mode"] == "atomic" for node in nodes),
          "the mode on all nodes")
    first = [{"op": "put", "key": key, "value": "100", "if-none-match": "*"} for key in ACCOUNTS]
    assert batch(nodes[1], *first).status == 200
    done, wrong, stop = [0], [], threading.Event()

    def transfer(node, chance):
        accounts = read(node)
        if accounts is None:
            return
        values = [int(account["value"]) for account in accounts]
        if sum(values) != 100 * len(ACCOUNTS):
            wrong.append(values)
        source, target = chance.sample(range(len(ACCOUNTS)), 2)
        amount = chance.randint(0, values[source])
        changes = ((source, values[source] - amount), (target, values[target] + amount))
        answer = batch(node, *({"op": "put", "key": ACCOUNTS[place], "value": str(value),
                                "if-match": accounts[place]["etag"]} for place, value in changes))
        if answer.status == 200:
            done[0] += 1
        elif answer.status not in (412, 503, 504):
            wrong.append(answer.body)

    def work(number):
        chance = random.Random(number)
        while not stop.is_set():
            try:
                with chance.choice(list(cluster)).connect() as connection:
                    for _ in range(20):
                        transfer(connection, chance)
            except (Closed, OSError):
                lasts(0.05)

    clients = [threading.Thread(target=work, args=(number,)) for number in range(6)]
    for client in clients:
        client.start()
    try:
        for _ in range(3):
            before = done[0]
            until(lambda before=before: done[0] > before + 50 or wrong, "transfers", 30)
            ring = next(iter(cluster)).call("GET", "/v1/ring?map=bank&key=a0").json()
            owner = next(node for node in cluster if cluster.status(node)["node"]["name"] == ring["owner"])
            host = next(host for host, node in cluster.nodes.items() if node is owner)
            cluster.kill(owner)
            cluster.start([host], "--expect", "3", is_ready=False)
            cluster.until_one(size=3, seconds=60)
            until(lambda: len(next(iter(cluster)).call("GET", "/v1/ring?map=bank&key=a0").json()["synced"]) == 3,
                  "three copies", 60)
    finally:
        stop.set()
        for client in clients:
            client.join(30)
    assert wrong == []
    for node in cluster:
        accounts = until(lambda node=node: read(node), "an answer", 20)
        assert sum(int(account["value"]) for account in accounts) == 100 * len(ACCOUNTS)
