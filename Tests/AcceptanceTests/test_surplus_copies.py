"""Partitions move among nodes of a release and of this version, which drops the copies that it gives up."""

from node import BINARY, Node, own_cluster, until

KEYS = 1000


def keys_of(node):
    return node.call("GET", "/v1/cluster").json()["keys"]


def test_moves_in_a_mixed_cluster_lose_nothing_and_leave_no_surplus(released):
    name = own_cluster()
    nodes = []

    def start(binary, count):
        started = [Node("--cluster", name, "--cores", "2", "--expect", "3", memory="64MiB", binary=binary,
                        is_ready=False) for _ in range(count)]
        nodes.extend(started)
        for node in started:
            until(node.is_ready, "the node is ready", 60)
        return started

    try:
        old = start(released, 3)
        for number in range(KEYS):
            until(lambda number=number: old[0].call("PUT", f"/k{number}", str(number)).status < 300, "a write")
        first, = start(BINARY, 1)
        before = keys_of(first)
        others = start(BINARY, 3)
        until(lambda: keys_of(first) < before, "the first new node drops what new owners release", 60)
        for node in old:
            node.stop()
        new = [first, *others]
        until(lambda: sum(map(keys_of, new)) == 3 * KEYS, "exactly three copies are left", 60)
        for node in new:
            assert [node.call("GET", f"/k{number}").body for number in range(KEYS)] == [
                str(number).encode() for number in range(KEYS)]
    finally:
        for node in nodes:
            node.process.kill()
            node.process.wait()
            node.folder.cleanup()
