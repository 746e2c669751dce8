"""Pipelined requests for a key take effect in their order, and succeed, while its partition moves between nodes."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from http1 import request
from node import until

HOSTS = 4
KEYS = 200
# Each key gets this many requests in a row, so that some are on their way to the old owner whenever it changes.
RUN = 32
IN_FLIGHT = 100


def nth_request(number):
    path = f"/key-{number // RUN % KEYS}?timeout=10s"
    if number % 4 == 3:
        return request("GET", f"{path}&read=linearizable")
    return request("PUT", f"{path}&w=all" if number % 8 == 1 else path, str(number).encode())


def pipeline(node, stop):
    """Keeps requests in flight until `stop` is set. Returns the number of responses, and those that were wrong."""
    wrong, revisions = [], {}
    with node.connect() as connection:
        connection.send(b"".join(map(nth_request, range(IN_FLIGHT))))
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            response = connection.response()
            connection.send(nth_request(number + IN_FLIGHT))
            if response.status not in (200, 201):
                wrong.append((number, response.status, response.body))
            elif number % 4 == 3:
                if int(response.body) != number - 1:
                    wrong.append((number, "read", response.body))
            else:
                key, revision = number // RUN % KEYS, tuple(map(int, response.etag.strip('"').split("-")))
                if revision <= revisions.get(key, ()):
                    wrong.append((number, "overtook", revision, revisions[key]))
                revisions[key] = revision
    return number, wrong


@pytest.mark.extended
def test_requests_stay_in_order_while_a_node_joins_and_leaves(cluster):
    nodes = cluster.start(cluster.network.hosts[:3])
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        client = pool.submit(pipeline, nodes[1], stop)
        try:
            for _ in range(2):
                [newcomer] = cluster.start(cluster.network.hosts[3:])
                until(lambda all=[*nodes, newcomer]: cluster.is_balanced(all), "a balanced cluster", 30, every=0.1)
                newcomer.stop()
                cluster.until_one(nodes)
        finally:
            stop.set()
    count, wrong = client.result()
    assert wrong[:10] == [] and count > 10 * IN_FLIGHT
