"""Sends many HTTP requests quickly, for tests that fill a node."""

from itertools import islice

from http1 import request


def statuses(node, requests, depth=100):
    """The status of each request. It prints the reasons for 503, which pytest shows if the test fails."""
    requests, result = iter(requests), []
    with node.connect() as connection:
        while group := list(islice(requests, depth)):
            connection.send(b"".join(group))
            responses = [connection.response() for _ in group]
            for reason in {response.body for response in responses if response.status == 503}:
                print(reason.decode())
            result += [response.status for response in responses]
    return result


def put_all(node, paths, value):
    return statuses(node, (request("PUT", path, value) for path in paths))


def get_all(node, paths):
    return statuses(node, (request("GET", path) for path in paths))


def fill(node, prefix, value, query=""):
    """Writes new keys until 200 in a row are refused. Returns the paths that were stored."""
    stored = []
    for first in range(0, 1_000_000, 200):
        paths = [f"{prefix}{number}" for number in range(first, first + 200)]
        results = put_all(node, [path + query for path in paths], value)
        stored += [path for path, status in zip(paths, results) if status == 201]
        if set(results) == {507}:
            return stored
    raise AssertionError("the node never became full")


def metric(node, name):
    """The value of one series, whose name includes its labels."""
    lines = node.call("GET", "/metrics").body.decode().splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith(name + " "))
