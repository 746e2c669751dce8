"""A pipelined request that spans partitions sees the requests before it, and none of those after it."""

import pytest

from http1 import request
from maps import configure, settled_nodes
from queues import waiting

ROUNDS = 30


@pytest.fixture(scope="module", params=[1, 3])
def nodes(request, io):
    with settled_nodes(io, request.param) as nodes:
        yield nodes


def pipeline(node, requests):
    with node.connect() as connection:
        connection.send(b"".join(requests))
        return [connection.response() for _ in requests]


@pytest.mark.parametrize(("target", "size"), [
    ("/v1/maps/{}?order=key", lambda page: len(page["keys"])),
    ("/v1/maps/{}?count=true", lambda page: page["count"]),
    ("/v1/maps?prefix={}", lambda page: sum(each["keys"] for each in page["maps"][:1])),
], ids=["keys", "count", "maps"])
def test_a_listing_has_exactly_the_keys_that_were_put_before_it(nodes, map_path, space, target, size):
    listing = request("GET", target.format(space))
    rounds = [[request("PUT", f"{map_path}/k{number:02}", b"v"), listing, listing] for number in range(ROUNDS)]
    responses = pipeline(nodes[0], [each for requests in rounds for each in requests])
    assert [size(each.json()) for each in responses[1::3]] == list(range(1, ROUNDS + 1))
    assert [size(each.json()) for each in responses[2::3]] == list(range(1, ROUNDS + 1))


def test_a_listing_of_logs_has_exactly_the_logs_that_were_created_before_it(start, space):
    # On one node, since a replica lists a log only once it has heard that its first message is committed.
    node = start("--cores", "4")
    listing = request("GET", f"/v1/logs?prefix={space}-")
    appends = [request("POST", f"/v1/logs/{space}-{number}", b"m") for number in range(ROUNDS)]
    requests = [each for append in appends for each in (append, listing)]
    assert [len(each.json()["logs"]) for each in pipeline(node, requests)[1::2]] == list(range(1, ROUNDS + 1))


def test_writes_follow_a_change_of_the_mode(nodes, map_path):
    configure(nodes[0], map_path, ttl="1h")
    responses = pipeline(nodes[0], [
        request("PATCH", map_path, b'{"mode":"atomic"}'), request("PUT", f"{map_path}/k", b"v"),
        request("GET", map_path), request("DELETE", map_path), request("GET", f"{map_path}/k")])
    assert [each.status for each in responses] == [200, 201, 200, 200, 404]
    assert (responses[2].json()["keys"], responses[3].json()["deleted"]) == (["k"], 1)


def test_a_client_that_has_finished_sending_gets_all_responses(nodes, map_path):
    with waiting(nodes[0], "GET", f"{map_path}/k?wait=20s") as connection:
        connection.send(request("GET", map_path) + request("DELETE", map_path))
        assert nodes[0].call("PUT", f"{map_path}/k", b"v").status == 201
        connection.half_close()
        poll, listing, deletion = (connection.response() for _ in range(3))
    assert (poll.body, listing.json()["keys"], deletion.json()["deleted"]) == (b"v", ["k"], 1)
