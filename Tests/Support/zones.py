"""Real nodes in zones, and clients that write a new key with each request, so that every lost write is noticed."""

import itertools
import json
import threading
import time
from collections import Counter

from http1 import Closed, Connection
from node import lasts, until


def start_in_zones(cluster, zones, *arguments, **options):
    """Starts a node in each zone of the list, and waits until all partitions are where they should be."""
    nodes = [cluster.start([host], "--zone", zone, "--expect", str(len(zones)), *arguments, is_ready=False,
                           **options)[0]
             for host, zone in zip(cluster.network.hosts, zones)]
    cluster.until_one(nodes, seconds=60)
    until_settled(cluster, nodes)
    return nodes


def spread(cluster, node):
    """Each distribution of a partition's copies over the zones that occurs, the largest share first."""
    zones = {member["name"]: member.get("zone", member["name"]) for member in cluster.view(node)["members"]}
    return {tuple(sorted(Counter(zones.get(name) for name in partition["synced"]).values(), reverse=True))
            for partition in node.call("GET", "/v1/ring").json()["partitions"]}


def until_settled(cluster, nodes):
    """Waits until the nodes are the only members, all own partitions, and no partition moves."""
    def is_settled():
        members = cluster.view(nodes[0])["members"]
        return len(members) == len(nodes) and all(member["partitions"] for member in members) and all(
            partition["state"] == "active" and [partition["owner"]] == partition["replicas"][:1]
            and sorted(partition["synced"]) == sorted(partition["replicas"])
            for partition in nodes[0].call("GET", "/v1/ring").json()["partitions"])

    until(is_settled, "no partition moves", 90, every=0.2)


class Writers:
    """Clients that write to all nodes in turn, and retry elsewhere with an Idempotency-Key until they succeed."""

    def __init__(self, cluster, host, clients=8, pause=0.02):
        self.cluster, self.host, self.pause = cluster, host, pause
        # Nodes that the clients stay away from, as a load balancer would.
        self.avoided = []
        # By key, when it was first sent and when it was confirmed.
        self.confirmed = {}
        self.retries = Counter()
        self._is_over = False
        self._threads = [threading.Thread(target=self._run, args=(number,)) for number in range(clients)]
        cluster.loads.append(self)
        for thread in self._threads:
            thread.start()

    def _run(self, client):
        connections = {}
        turns = itertools.count(client)
        for number in itertools.count():
            key, began = f"w{client}-{number}", time.monotonic()
            while not self._is_over and key not in self.confirmed:
                nodes = [node for node in list(self.cluster.nodes.values()) if node not in self.avoided]
                if (result := self._put(nodes[next(turns) % len(nodes)], key, connections)) in (200, 201):
                    self.confirmed[key] = (began, time.monotonic())
                else:
                    self.retries[result] += 1
                lasts(self.pause)
            if self._is_over:
                break
        for connection in connections.values():
            connection.close()

    def _put(self, node, key, connections):
        try:
            if node not in connections:
                connections[node] = self.host.inside(lambda: Connection(node.address, timeout=5))
            answer = connections[node].call("PUT", f"/{key}?timeout=1s", key.encode(), {"Idempotency-Key": key})
        except (Closed, OSError):
            answer = None
        if (answer is None or answer.header("connection") == "close") and node in connections:
            connections.pop(node).close()
        return answer.status if answer else "no response"

    def until_more(self, count):
        """Waits until so many more writes are confirmed, and each client has confirmed a new one."""
        total, now = len(self.confirmed) + count, time.monotonic()

        def clients():
            return {key.split("-")[0] for key, (began, _) in list(self.confirmed.items()) if began > now}

        try:
            until(lambda: len(self.confirmed) >= total and len(clients()) == len(self._threads), "more writes", 60)
        except AssertionError:
            raise AssertionError(f"{len(self.confirmed)} writes, {self.retries}\n{self.cluster.report()}") from None

    def stop(self):
        self._is_over = True
        for thread in self._threads:
            thread.join(30)

    @property
    def longest(self):
        """Seconds that the slowest write took, with its retries."""
        return max(ended - began for began, ended in list(self.confirmed.values()))

    def lost(self, node):
        """The confirmed keys that the cluster doesn't have."""
        keys, lost = list(self.confirmed), []
        for start in range(0, len(keys), 200):
            part = keys[start:start + 200]

            def read(part=part):
                batch = json.dumps([{"op": "get", "key": key, "read": "linearizable"} for key in part])
                answer = node.call("POST", "/v1/batch", batch)
                assert answer.status in (200, 503), answer.body
                return answer.status == 200 and all(item["status"] < 500 for item in answer.json()) and answer.json()

            lost += [key for key, item in zip(part, until(read, "the keys are read", 30), strict=True)
                     if item.get("value") != key]
        return lost

    def summary(self):
        return f"{len(self.confirmed)} confirmed, the slowest in {self.longest:.2f} s, retries {dict(self.retries)}"
