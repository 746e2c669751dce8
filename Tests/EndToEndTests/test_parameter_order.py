"""The order of a key's query parameters never changes the result."""

from itertools import combinations, permutations

from node import until

HOSTS = 3

PARAMETERS = ["ttl=2h", "touch=1h", "op=incr", "op=touch", "by=2", "min=0", "max=9", "renew=false", "at=", "w=1",
              "timeout=1s", "wait=1ms", "read=linearizable"]


def test_every_order_has_the_same_result(node, key):
    def result(method, parameters):
        node.call("PUT", key, b"5")
        answer = node.call(method, f"{key}?{'&'.join(parameters)}", None if method == "GET" else b"")
        after = node.call("GET", key)
        hours = round(int((after.header("Kvd-TTL") or "0ms").removesuffix("ms")) / 3_600_000)
        return answer.status, after.body, hours

    for method in ("GET", "POST"):
        for first, second in combinations(PARAMETERS, 2):
            if first.split("=")[0] != second.split("=")[0]:
                assert result(method, (first, second)) == result(method, (second, first)), (method, first, second)


def test_a_node_that_is_cut_off_refuses_a_linearizable_read_that_waits(cluster):
    nodes = cluster.start_in_step("--expect", "3")
    until(lambda: nodes[0].call("PUT", "/k?w=all", "old").status in (200, 201), "all nodes hold the key")
    owner = nodes[0].call("GET", "/v1/ring?key=k").json()["owner"]
    (lost,) = [node for node in nodes if cluster.status(node)["node"]["name"] == owner]
    other = next(node for node in nodes if node is not lost)
    cluster.network.isolate(lost.host)
    until(lambda: other.call("PUT", "/k?timeout=1s", "new").status == 200, "the majority takes a write", 30)
    for order in permutations(["read=linearizable", "wait=1s"]):
        assert lost.call("GET", f"/k?{'&'.join(order)}").status in (503, 504), order
