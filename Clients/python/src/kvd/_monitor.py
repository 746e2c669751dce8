"""Checks nodes in the background, so that finding a working one does not depend on the timeouts of calls.

There is no permanent thread or task. Calls start the checks that are due, and so do requests while they wait.
"""

import contextlib
import json
from collections.abc import Callable
from time import monotonic
from typing import Any

from ._cluster import FAILURES_BEFORE_LEARNED, Address, Cluster
from ._effects import Failure, Op, Request, Waiters, backoff
from ._http import Response
from ._ring import Ring

# Seconds between two looks for checks that are due.
TICK = 0.25
# Seconds between two checks of an address: if it is suspect or a request waits there, if it is the current one, and
# at most if it has failed.
SUSPECT_INTERVAL = 1.0
CURRENT_INTERVAL = 2.0
FAILED_INTERVAL = 5.0
# Seconds between two requests for the members, unless something has failed.
VIEW_INTERVAL = 10.0
# After the topology has changed, connections through a load balancer or a name are replaced with this many views.
# That spreads them over nodes that have restarted.
RESPREADS = 3
# Calls that may connect at once. One is not enough, since a signal handler can interrupt it to make another.
CONNECTING_CALLS = 2
# Makes a request larger than a jumbo frame. Proxies commonly limit each header field to 8 KiB.
PADDING = f"Padding: {'x' * 5000}\r\n" * 2


def _parse(response: Response, member: str) -> dict[str, Any] | None:
    """Returns None for a page of a proxy."""
    try:
        document = json.loads(response.body)
    except ValueError:
        return None
    return document if isinstance(document, dict) and member in document else None


def _note_failed_nodes(address: Address, health: dict[str, Any]) -> None:
    """A load balancer hides which node has a request. So when any node fails, all that wait there are sent again."""
    failed = {node.get("id", name) for name, node in health.get("nodes", {}).items()
              if node.get("status") not in ("Healthy", "Suspected") and node.get("state") != "removed"}
    if failed - address.failed_nodes:
        address.down_at = monotonic()
        address.generation += 1
    address.failed_nodes = failed


class Monitor:
    def __init__(self, cluster: Cluster, ring: Ring, spawn: Callable[[Op[None]], object]) -> None:
        self.due = 0.0
        self._cluster = cluster
        self._ring = ring
        self._spawn = spawn
        self._topology: object = None
        self._respreads = 0
        self._respread_at = self._viewed_at = self._view_at = 0.0
        # Whether a node has responded, so that the client knows its features.
        self.is_ready = False
        self.after_fork()

    def after_fork(self) -> None:
        self._waiters = Waiters()
        # The deadlines of the calls that are connecting. The others wait for them.
        self._connecting_until = [0.0] * CONNECTING_CALLS

    def forget_cluster(self) -> None:
        self._ring.clear()
        self._view_at = 0

    def close(self) -> None:
        self._waiters.wake_all()

    def connect(self, deadline: float, is_closed: Callable[[], bool]) -> Op[None]:
        """Returns when the client is ready or closed, or at the deadline."""
        while not self.is_ready and not is_closed() and (now := monotonic()) < deadline:
            slots = self._connecting_until
            slot = min(range(CONNECTING_CALLS), key=slots.__getitem__)
            if now < slots[slot]:
                yield from self._waiters.wait(min(deadline, slots[slot] + TICK) - now,
                                              lambda: self.is_ready or not all(self._connecting_until))
                continue
            try:
                slots[slot] = deadline
                yield from self._connect(deadline, is_closed)
            finally:
                slots[slot] = 0
                self._waiters.wake_all()

    def _connect(self, deadline: float, is_closed: Callable[[], bool]) -> Op[None]:
        attempt = 0
        while not self.is_ready and not is_closed() and monotonic() < deadline:
            address = self._cluster.current
            if not (yield from self._check_view(address, deadline)):
                self.run(monotonic())
                if attempt:
                    yield backoff(attempt, deadline - monotonic())
                attempt += 1

    # Scheduling

    def run(self, now: float) -> None:
        """Starts the checks that are due."""
        self.due = now + TICK
        cluster = self._cluster
        needs_learned = cluster.needs_learned
        for address in cluster.configured + cluster.learned:
            if now >= address.check_at and self._is_due(address, now, needs_learned):
                self._start(address, now)

    def _is_due(self, address: Address, now: float, needs_learned: bool) -> bool:
        cluster = self._cluster
        if address is cluster.current:
            has_alternative = cluster.size > 1 or len(cluster.configured) > 1
            return (address.is_suspect or not address.is_connected or now >= self._view_at
                    or has_alternative and now >= address.checked_at + CURRENT_INTERVAL)
        if address.is_configured:
            return address.is_wanted or address.failures > 0
        return address.is_wanted or needs_learned and (address.failures > 0 or cluster.current.failures > 0)

    def suspect(self, address: Address) -> None:
        """Checks an address at once, and the members soon: the owners may have changed."""
        address.is_suspect, self.due = True, 0
        self._view_at = min(self._view_at, self._viewed_at + SUSPECT_INTERVAL)

    def is_lost(self, address: Address, since: float) -> bool:
        """Called regularly while a request waits. Returns whether its node has since been found silent or cut off."""
        now = monotonic()
        if now >= max(address.check_at, since + TICK):
            self._start(address, now)
        if now >= self.due:
            self.run(now)
        return address.down_at > since

    def _start(self, address: Address, now: float) -> None:
        # This also ends a check that was interrupted.
        address.check_at = now + 4 * address.connect_timeout
        address.checked_at, address.is_wanted = now, False
        # Python 3.12 starts no threads in atexit functions.
        with contextlib.suppress(RuntimeError):
            self._spawn(self._check(address, now))

    # Checks

    def _check(self, address: Address, began: float) -> Op[None]:
        cluster, current = self._cluster, self._cluster.current
        try:
            if (yield from self._check_health(address)) and address is cluster.current and began >= self._view_at:
                yield from self._check_view(address, monotonic() + 3 * address.connect_timeout)
        finally:
            address.check_at = began + min(SUSPECT_INTERVAL * max(1, address.failures / 2), FAILED_INTERVAL)
        if cluster.current is not current and not cluster.current.failures:
            # That leaves a connection for calls whose timeout is too short to open one.
            self.run(monotonic())

    def _get(self, address: Address, target: str, deadline: float, headers: str = "") -> Op[Response | Failure]:
        result: Response | Failure = yield Request(
            address, address.format(target, headers), "check", False, address.connect_timeout, deadline)
        if isinstance(result, Failure):
            address.reason = address.reason if address.failures else result.reason
            self.suspect(address)
        return result

    def _check_health(self, address: Address) -> Op[bool]:
        """Returns whether the address works."""
        cluster, began = self._cluster, monotonic()
        result = yield from self._get(address, "/health", began + 3 * address.connect_timeout)
        if isinstance(result, Response) and result.status < 500 and cluster.needs_large_check(address):
            # The ring is requested only because it is a large response.
            large = yield from self._get(address, "/v1/ring", monotonic() + VIEW_INTERVAL, PADDING)
            if isinstance(large, Failure):
                result = large
            else:
                address.has_stalled = False
        if isinstance(result, Failure):
            address.down_at = monotonic()
            return False
        health = _parse(result, "quorum")
        if health is None:
            if result.status < 500:
                cluster.succeed(address, monotonic())
                return True
            cluster.fail(address, began, result.reason)
        elif result.status != 200 or not health["quorum"]:
            address.down_at = monotonic()
            cluster.fail(address, began, "The node cannot reach a majority, or is out of service.",
                         FAILURES_BEFORE_LEARNED)
        elif address.is_direct and health.get("state") != "active":
            cluster.fail(address, began, f"The node is {health.get('state')}.")
        else:
            if address.failures:
                self.suspect(address)
            if not address.is_direct:
                _note_failed_nodes(address, health)
            cluster.succeed(address, monotonic())
            return True
        self.suspect(address)
        return False

    def _check_view(self, address: Address, deadline: float) -> Op[bool]:
        """Learns the members and the owners. Returns whether the address has responded."""
        cluster, began = self._cluster, monotonic()
        result = yield from self._get(address, "/v1/cluster", deadline)
        if isinstance(result, Failure):
            return False
        self._viewed_at, self._view_at = began, began + VIEW_INTERVAL
        address.checked_at = began
        view = _parse(result, "members")
        if view is None:
            # A wrong token or a proxy may deny it. The greeting has told the version.
            if result.status >= 500:
                self.suspect(address)
            else:
                cluster.succeed(address, monotonic())
        elif view["cluster"]["id"] != cluster.id:
            cluster.fail(address, began, "The node has moved to another cluster.")
        elif not view["quorum"]:
            address.succeeded_at = monotonic()
            cluster.fail(address, began, "The node cannot reach a majority.", FAILURES_BEFORE_LEARNED)
            if not cluster.learned:
                cluster.update(address, view)
        else:
            cluster.update(address, view)
            cluster.succeed(address, monotonic())
            self._note_topology((view["epoch"], view.get("topology")), began)
        self.is_ready = True
        self._waiters.wake_all()
        return True

    def _note_topology(self, topology: object, now: float) -> None:
        cluster = self._cluster
        if self._topology not in (None, topology):
            self._respreads = RESPREADS
        self._topology = topology
        if self._respreads and now >= self._respread_at:
            self._respreads, self._respread_at = self._respreads - 1, now + VIEW_INTERVAL / 2
            for address in cluster.configured:
                if not address.is_direct or address.name != address.peer:
                    address.generation += 1
        # Requests do not bypass a load balancer to reach an owner.
        if cluster.size < 2 or not any(address.is_direct for address in cluster.configured):
            self._ring.clear()
        elif self._ring.version != topology:
            with contextlib.suppress(RuntimeError):
                self._spawn(self._load_ring(cluster.current, topology))

    def _load_ring(self, address: Address, topology: object) -> Op[None]:
        result = yield from self._get(address, "/v1/ring", monotonic() + VIEW_INTERVAL)
        if isinstance(result, Response) and (ring := _parse(result, "partitions")):
            self._ring.load(ring, topology)
