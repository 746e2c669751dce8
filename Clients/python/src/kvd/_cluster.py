"""Chooses the node that a client uses, and keeps the client with its cluster."""

import ipaddress
import json
import re
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from random import SystemRandom
from time import monotonic
from typing import Any
from urllib.parse import urlsplit

from ._events import Event, EventKind, logger, notify
from ._http import Response

# Programs may seed the global generator, and a fork may copy the state of any other.
random = SystemRandom()

TIMED_OUT = "No response arrived in time."
# Consecutive failures of a load balancer before it is bypassed: only one node behind it may have failed.
FAILURES_BEFORE_LEARNED = 2
# Consecutive failures of an address before the client follows a new cluster there. Behind a load balancer, a node that
# has just restarted may be a cluster of its own for a moment.
FAILURES_BEFORE_NEW_CLUSTER = 3
# Seconds of silence that prove a failure. After a shorter timeout the address is only suspected, and checked.
PROOF_OF_FAILURE = 0.9
# Connections that one lane uses at once, and idle connections, at the current address. Other owners share as many.
MAX_CONNECTIONS = 64
MIN_CONNECTIONS = 4
# The first version with session keys, binary batches and keys in the query, and the first that keeps results for 30 s.
CURRENT_VERSION, TIMED_RESULTS_VERSION = (0, 5), (0, 4)


def is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def parse_server_version(text: object) -> tuple[int, ...]:
    match = re.match(r"(\d+)\.(\d+)", str(text))
    return (int(match[1]), int(match[2])) if match else (0, 0)


def endpoint(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Address:
    def __init__(self, text: str, token: str | None, is_configured: bool) -> None:
        url = urlsplit(text if "://" in text else "//" + text)
        if not url.hostname or url.scheme not in ("", "http", "https") or url.query or url.fragment \
                or not re.fullmatch(r"[\w.:\[\]%-]+", url.netloc, re.ASCII) or not re.fullmatch(r"[!-~]*", url.path):
            raise ValueError(f"Invalid address {text!r}: expected HOST, HOST:PORT or http[s]://HOST:PORT/PATH.")
        self.host = url.hostname
        self.port = url.port or {"": 3000, "http": 80, "https": 443}[url.scheme]
        self.prefix = url.path.rstrip("/")
        self.is_https = url.scheme == "https"
        self.is_configured = is_configured
        authority = endpoint(self.host, self.port)
        self.name = authority + self.prefix
        # The first request of each connection. It has no token, since the peer may belong to another cluster.
        self.greeting = f"GET {self.prefix}/ HTTP/1.1\r\nHost: {authority}\r\n\r\n".encode()
        self.headers = f"Host: {authority}\r\n" + (f"Authorization: Bearer {token}\r\n" if token else "")
        # From the last greeting: the node's id, the IP address that the name led to, and whether an HTTP proxy
        # responded. Those forward pipelined requests one at a time.
        self.node = self.peer = ""
        self.is_http_proxy = False
        # Whether it is a node's own address, and not that of a load balancer.
        self.is_direct = not is_configured
        self.is_connected = False
        self.failures = 0
        self.failed_at = self.succeeded_at = -1e9
        self.reason = ""
        # Whether it was slow or unavailable since its last success.
        self.is_suspect = False
        # Whether a request has timed out since the address last passed a large check.
        self.has_stalled = False
        # Whether a call would have used it, and when it may next be checked.
        self.is_wanted = False
        self.check_at = 0.0
        # When a check last started, and when one last showed that requests that wait there are lost.
        self.checked_at = self.down_at = -1e9
        # Of a load balancer: the members that had failed at its last check.
        self.failed_nodes: set[str] = set()
        # Connections of an earlier generation are not reused.
        self.generation = 0
        # Spreads clients over the IP addresses of a name.
        self.salt = random.getrandbits(16)
        # The latest name lookup, after the id of the process whose thread performs it.
        self.lookup: tuple[int, Future[list[str]]] | None = None

    @property
    def connect_timeout(self) -> float:
        return min(max(1, self.failures - 3), 4) if self.is_configured else 1

    def greeting_timeout(self, silence: float) -> float:
        """An HTTP proxy chooses a node for the greeting too. It gets no more than the `silence` of the request."""
        return min(self.connect_timeout, silence) if self.is_http_proxy else self.connect_timeout

    @property
    def is_exhausted(self) -> bool:
        return self.failures >= (1 if self.is_direct else FAILURES_BEFORE_LEARNED)

    def order(self, hosts: list[str]) -> list[str]:
        """Returns the name's IP addresses in the order in which to try them. Each failure moves on to the next."""
        preferred = sorted(host for host in hosts if (":" in host) == (":" in hosts[0]))
        start = self.salt % len(preferred)
        hosts = preferred[start:] + preferred[:start] + [host for host in hosts if host not in preferred]
        start = self.failures % len(hosts)
        return hosts[start:] + hosts[:start]

    def format(self, target: str, headers: str = "") -> bytes:
        return f"GET {self.prefix}{target} HTTP/1.1\r\n{self.headers}{headers}\r\n".encode()


class Cluster:
    """Threads share this state without a lock: a lost update costs at most another attempt."""

    def __init__(self, nodes: str | Iterable[str], token: str | None, discover: bool, follow_new_cluster: bool,
                 on_event: Callable[[Event], object] | None) -> None:
        if token is not None and not re.fullmatch(r"[!-~]+", token):
            raise ValueError("The token must consist of visible ASCII characters, without spaces or a line ending.")
        names = nodes.split(",") if isinstance(nodes, str) else nodes
        # In order of preference, which is random so that clients spread out.
        self.configured = [Address(name.strip(), token, True) for name in names]
        if not self.configured:
            raise ValueError("At least one node address is required.")
        if len({address.is_https for address in self.configured}) > 1:
            raise ValueError("Either all addresses or none must start with https://.")
        self.first = self.configured[0]
        random.shuffle(self.configured)
        self.current = self.configured[0]
        self.learned: list[Address] = []
        self.size = 0
        self.id: str | None = None
        # The version of the oldest node that is known.
        self.version: tuple[int, ...] = CURRENT_VERSION
        self.on_new_cluster: list[Callable[[], None]] = []
        self._name: str | None = None
        self._token = token
        self._discovers = discover
        self._follows = follow_new_cluster
        self._on_event = on_event

    def reshuffle(self) -> None:
        """Gives the child of a fork preferences of its own. Its parent's checks are not running here."""
        self.configured = random.sample(self.configured, len(self.configured))
        for address in self.configured + self.learned:
            address.salt, address.check_at = random.getrandbits(16), 0
        self._choose()

    def connection_limit(self, address: Address) -> int:
        return MAX_CONNECTIONS if address is self.current else max(
            MIN_CONNECTIONS, MAX_CONNECTIONS // max(1, self.size))

    def _emit(self, kind: EventKind, address: Address, detail: str) -> None:
        notify(self._on_event, Event(kind, address.name, detail))

    # Connections

    def admit(self, address: Address, host: str, response: Response) -> str | None:
        """Checks the response to a connection's greeting. Returns why the node must not be used, or None."""
        if response.status != 200:
            return response.reason
        try:
            status = json.loads(response.body)
            name, identifier, node = status["cluster"]["name"], status["cluster"]["id"], status["node"]
            node_id, state = node["id"], node["state"]
        except (ValueError, KeyError, TypeError):
            return "The server is not a kvd node."
        if not identifier or state == "seeking":
            return f"The node has no cluster yet. {node.get('waiting', '')}".strip()
        previous = self.id
        if previous not in (None, identifier) and (name != self._name or not self._may_follow(address)):
            return f"The node belongs to another cluster ({name}, {identifier})."
        self.id, self._name = identifier, name
        self.version = min(self.version, parse_server_version(status.get("version")))
        address.node, address.peer = node_id, endpoint(host, address.port)
        address.is_http_proxy = not response.is_verbatim
        if previous not in (None, identifier):
            self._follow(address, previous)
        return None

    def _may_follow(self, address: Address) -> bool:
        addresses = self.configured + self.learned
        succeeded_at = max(other.succeeded_at for other in addresses)
        return (self._follows and address.is_configured and address.failures >= FAILURES_BEFORE_NEW_CLUSTER
                and all(other.failed_at > succeeded_at for other in addresses))

    def _follow(self, address: Address, previous: str | None) -> None:
        logger.warning("Cluster %s is unreachable. Continuing with the new cluster %s.", previous, self.id)
        self.learned, self.current = [], address
        for other in self.configured:
            other.generation += 1
        for listener in self.on_new_cluster:
            listener()
        self._emit("cluster_change", address, self.id or "")

    def needs_large_check(self, address: Address) -> bool:
        """A path that drops large packets (an MTU black hole) stalls calls, but lets small requests through.

        So after a timeout, those do not count as a success, unless no other address works.
        """
        return address.has_stalled and any(
            other.is_connected for other in self.configured + self.learned if other is not address)

    def succeed(self, address: Address, now: float) -> None:
        if self.needs_large_check(address):
            return
        address.succeeded_at, address.is_suspect, address.has_stalled = now, False, False
        if address.failures or not address.is_connected:
            address.failures = 0
            self._choose()
            if not address.is_connected:
                address.is_connected = True
                self._emit("connect", address, self.id or "")

    def fail(self, address: Address, began: float, reason: str, weight: int = 1) -> None:
        """Records that an attempt that started at `began` has failed. Simultaneous failures count once."""
        if began < address.failed_at and (weight == 1 or address.is_exhausted):
            return
        now = monotonic()
        # An HTTP proxy that has served other requests meanwhile works, and so do its other connections.
        is_served = address.is_http_proxy and address.succeeded_at > began
        if reason == TIMED_OUT:
            if is_served:
                return
            address.is_suspect = address.has_stalled = True
            if now < began + PROOF_OF_FAILURE:
                return
        logger.info("Connection to %s failed: %s", address.name, reason)
        address.failures += weight
        address.failed_at, address.reason, address.is_suspect = now, reason, True
        address.generation += 1
        self._choose()
        if address.is_connected:
            address.is_connected = False
            self._emit("disconnect", address, reason)

    # Choosing addresses

    @property
    def needs_learned(self) -> bool:
        return all(address.is_exhausted for address in self.configured)

    def _choose(self) -> None:
        """Moves to the first configured address that works, or else to a member that does."""
        working = [address for address in self.configured if not address.failures]
        if not working and self.needs_learned:
            working = [address for address in self.learned if not address.failures]
            # One that has responded is known to be reachable.
            working.sort(key=lambda address: (address is not self.current, not address.is_connected))
        self.current = working[0] if working else min(self.configured, key=lambda address: address.failed_at)

    def alternative(self, used: Address) -> Address:
        """Returns an address for a call that `used` cannot serve."""
        learned = self.learned
        if not used.is_direct:
            # The members behind a load balancer are often unreachable, so they are checked before they get a call.
            for address in learned:
                address.is_wanted = not address.is_connected and not address.failures
            learned = [address for address in learned if address.is_connected]
        for addresses in self.configured, learned:
            if others := [other for other in addresses if other is not used and not other.failures]:
                return random.choice([other for other in others if other.is_connected] or others)
        return self.current

    def find(self, node: str, name: str | None) -> Address | None:
        """Returns the address at which the client may use a member."""
        for address in self.configured + self.learned:
            if address.name == name or address.is_direct and address.node == node:
                return address
        return None

    # Members

    def update(self, address: Address, view: dict[str, Any]) -> None:
        """Takes the response to `GET /v1/cluster`."""
        members = view["members"]
        self.size = len(members)
        self.version = min((parse_server_version(each["version"]) for each in [view, *members] if each.get("version")),
                           default=self.version)
        for each in self.configured:
            each.is_direct = not each.is_http_proxy and any(_is_own(each, member) for member in members)
        if self._discovers and len(members) > 1:
            names = {member["http"] for member in members if member["http"] and member["state"] == "active"}
            names -= {other.name for other in self.configured}
            if address.is_configured and address.is_direct:
                names.discard(address.peer)
            kept = [other for other in self.learned if other.name in names]
            new = list(names - {other.name for other in kept})
            self.learned = kept + [Address(name, self._token, False) for name in random.sample(new, len(new))]
        self._choose()


def _is_own(address: Address, member: dict[str, Any]) -> bool:
    """Whether the address leads straight to the member, which may advertise a name for it."""
    http, peer = member["http"] or "", member.get("peer") or ""
    at_peer = peer.rpartition(":")[0] + ":" + http.rpartition(":")[2]
    return not address.prefix and bool(http) and (address.name == http or address.peer in (http, at_peer))
