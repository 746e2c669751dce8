"""Faults of one machine or one link in a cluster of three nodes, for the end-to-end tests, the soak test and
`make faults`. None of them affects the connections between the nodes and a client on a fourth host.

A fault is a context manager of a `Roles`. Its value is the list of suspects: taking any one of them out of service
lets the other two nodes work.
"""

import subprocess
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import stop_thread
from namespaces import NotPermitted
from node import Node, lasts

# Seconds after a fault begins until requests through every ready node must succeed again.
RECOVERY_SECONDS = 5
# Longer than the default of `limits.evictAfter`.
BEYOND_EVICTION_SECONDS = 35
# Needs about 6 s to reach two replicas over `slow_links`.
LARGE_VALUE_BYTES = 32 << 20


@dataclass
class Roles:
    """The nodes, by their roles before the fault."""

    leader: Node
    follower: Node
    other: Node

    @classmethod
    def of(cls, nodes, leader):
        return cls(leader, *(node for node in nodes if node is not leader))

    def __iter__(self):
        return iter((self.leader, self.follower, self.other))

    def without(self, node):
        return [each for each in self if each is not node]


@contextmanager
def _cut(node, peers, only=None):
    network = node.host.network
    try:
        for peer in peers:
            network.cut(node.host, peer.host, only=only)
        yield
    finally:
        for peer in peers:
            network.heal(node.host, peer.host)


@contextmanager
def cut_off(roles, role, only=None):
    """Drops the packets between one node and both others: all, or `only` those of a kind (see `Network.cut`)."""
    node = getattr(roles, role)
    with _cut(node, roles.without(node), only):
        yield [node]


@contextmanager
def cut_link(roles, role):
    """Cuts the link between a node and `roles.other`. Both still reach the third node."""
    node = getattr(roles, role)
    with _cut(node, [roles.other]):
        yield [node, roles.other]


@contextmanager
def stuck_core(roles, role, core):
    """Stops the thread of one core. Core 0, which sends the heartbeats, runs on the main thread."""
    node = getattr(roles, role)
    thread = node.process.pid
    if core:
        thread, = (path.parent.name for path in Path(f"/proc/{thread}/task").glob("*/comm")
                   if path.read_text() == f"kvd-core-{core}\n")
    with subprocess.Popen([sys.executable, stop_thread.__file__, str(thread)], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, text=True) as tracer:
        if (line := tracer.stdout.readline()).startswith("ptrace:"):
            raise NotPermitted(line.strip())
        assert line == "stopped\n"
        yield [node]


@contextmanager
def isolated_leader(roles):
    """Cuts the leader off from one follower, and then, late enough for an eviction, from the other. Only the second cut
    counts as the beginning of the fault."""
    with _cut(roles.leader, [roles.follower]):
        lasts(BEYOND_EVICTION_SECONDS)
        with _cut(roles.leader, [roles.other]):
            yield [roles.leader]


@contextmanager
def slow_links(roles, rate="100mbit"):
    """Limits the rate at which each node sends. No node is at fault."""
    with ExitStack() as stack:
        for node in roles:
            node.host.network.throttle(node.host, rate)
            stack.callback(node.host.network.throttle, node.host)
        yield []


@contextmanager
def lossy_follower(roles, percent=30):
    """Drops a share of the packets between one node and both others."""
    host, peers = roles.follower.host, [roles.leader.host, roles.other.host]
    host.network.lose(percent, *[(host, peer) for peer in peers], *[(peer, host) for peer in peers])
    try:
        yield [roles.follower]
    finally:
        host.network.lose(0)


@contextmanager
def slow_follower(roles, rate="200kbit"):
    """One node sends far less than its share of the load needs. Its queue is short, so heartbeats arrive in time."""
    host = roles.follower.host
    host.network.throttle(host, rate, burst="4k")
    try:
        yield [roles.follower]
    finally:
        host.network.throttle(host)


# The faults that begin at once and end with one node out of service.
FAULTS = {
    "complete-cut-of-follower": partial(cut_off, role="follower"),
    "tcp-blocked-at-follower": partial(cut_off, role="follower", only="tcp"),
    "tcp-blocked-at-leader": partial(cut_off, role="leader", only="tcp"),
    "mtu-black-hole-at-follower": partial(cut_off, role="follower", only="large"),
    "mtu-black-hole-at-leader": partial(cut_off, role="leader", only="large"),
    "cut-between-followers": partial(cut_link, role="follower"),
    "cut-between-leader-and-follower": partial(cut_link, role="leader"),
    "stuck-core-1-of-follower": partial(stuck_core, role="follower", core=1),
    "stuck-core-0-of-follower": partial(stuck_core, role="follower", core=0),
    "stuck-core-1-of-leader": partial(stuck_core, role="leader", core=1),
    "stuck-core-0-of-leader": partial(stuck_core, role="leader", core=0),
}
