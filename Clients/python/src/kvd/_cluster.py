"""Chooses the node that a client uses, and keeps the client with its cluster."""

import ipaddress
import json
import logging
import random
import re
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from time import monotonic
from urllib.parse import urlsplit

from ._http import Response

logger = logging.getLogger("kvd")

TIMED_OUT = "No response arrived in time."
MAX_LEARNED = 5
# Consecutive failures of every configured address before learned ones are tried. A load balancer is not bypassed
# because one node behind it fails.
FAILURES_BEFORE_LEARNED = 2
# Consecutive failures of an address before the client follows a new cluster there. Behind a load balancer, a node that
# has just restarted may be a cluster of its own for a moment.
FAILURES_BEFORE_NEW_CLUSTER = 3


def is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


class Address:
    def __init__(self, text: str, token: str | None, is_configured: bool) -> None:
        url = urlsplit(text if "://" in text else "//" + text)
        if not url.hostname or url.scheme not in ("", "http", "https") or url.path.strip("/") or url.query \
                or not re.fullmatch(r"[\w.:\[\]%-]+", url.netloc, re.ASCII):
            raise ValueError(f"Invalid address {text!r}: expected HOST, HOST:PORT or http[s]://HOST:PORT.")
        self.host = url.hostname
        self.port = url.port or {"": 3000, "http": 80, "https": 443}[url.scheme]
        self.is_https = url.scheme == "https"
        self.is_configured = is_configured
        self.name = f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"
        # The first request of each connection. It has no token, since the peer may belong to another cluster.
        self.greeting = f"GET / HTTP/1.1\r\nHost: {self.name}\r\n\r\n".encode()
        self.headers = f"Host: {self.name}\r\n" + (f"Authorization: Bearer {token}\r\n" if token else "")
        self.failures = 0
        self.failed_at = -1e9
        # When the last probe started, and when one last failed.
        self.probed_at = self.probe_failed_at = -1e9
        # Connections of an earlier generation are not reused.
        self.generation = 0
        # The latest name lookup, after the id of the process whose thread performs it.
        self.lookup: tuple[int, Future[list[str]]] | None = None

    @property
    def connect_timeout(self) -> float:
        return min(max(1, self.failures - 3), 4) if self.is_configured else 1


class Cluster:
    """Threads share this state without a lock: a lost update costs at most another attempt."""

    def __init__(self, nodes: str | Iterable[str], token: str | None, follow_new_cluster: bool) -> None:
        if token is not None and not re.fullmatch(r"[!-~]+", token):
            raise ValueError("The token must consist of visible ASCII characters, without spaces or a line ending.")
        names = nodes.split(",") if isinstance(nodes, str) else nodes
        self.configured = [Address(name.strip(), token, True) for name in names]
        if not self.configured:
            raise ValueError("At least one node address is required.")
        if len({address.is_https for address in self.configured}) > 1:
            raise ValueError("Either all addresses or none must start with https://.")
        self.first = self.configured[0]
        random.shuffle(self.configured)
        self.current = self.configured[0]
        self.learned: list[Address] = []
        self.id: str | None = None
        self.succeeded_at = -1e9
        self.on_new_cluster: Callable[[], None] = lambda: None
        self._name: str | None = None
        self._token = token
        self._follows = follow_new_cluster

    def admit(self, address: Address, response: Response) -> str | None:
        """Checks the response to a connection's greeting. Returns why the node must not be used, or None."""
        if response.status != 200:
            return response.reason
        try:
            status = json.loads(response.body)
            name, identifier, node = status["cluster"]["name"], status["cluster"]["id"], status["node"]
        except (ValueError, KeyError, TypeError):
            return "The server is not a kvd node."
        if not identifier or node["state"] == "seeking":
            return f"The node has no cluster yet. {node.get('waiting', '')}".strip()
        if self.id not in (None, identifier):
            if name != self._name or not self._may_follow(address):
                return f"The node belongs to another cluster ({name}, {identifier})."
            logger.warning("Cluster %s is unreachable. Continuing with the new cluster %s.", self.id, identifier)
            self.learned = []
            self.on_new_cluster()
            for other in self.configured:
                other.generation += 1
        self.id, self._name = identifier, name
        return None

    def _may_follow(self, address: Address) -> bool:
        return (self._follows and address.is_configured and address.failures >= FAILURES_BEFORE_NEW_CLUSTER
                and all(other.failed_at > self.succeeded_at for other in self.configured + self.learned))

    def fail(self, address: Address, began: float, reason: str, weight: int = 1) -> None:
        """Records that an attempt that started at `began` has failed. Simultaneous failures count once."""
        # A call with a short timeout says nothing against a node that has served others in the meantime.
        is_impatient = reason == TIMED_OUT and self.succeeded_at > began > monotonic() - 1
        if began < address.failed_at or is_impatient:
            return
        logger.info("Connection to %s failed: %s", address.name, reason)
        address.failures += weight
        address.failed_at = monotonic()
        address.generation += 1
        if address is self.current:
            is_exhausted = all(other.failures >= FAILURES_BEFORE_LEARNED for other in self.configured)
            candidates = self.learned if is_exhausted and address.is_configured else []
            self.current = min(candidates or self.configured, key=lambda other: other.failed_at)

    def alternative(self) -> Address:
        """Returns an address for a call that the current node cannot serve."""
        recently = monotonic() - 10
        for addresses in self.configured, self.learned:
            if others := [other for other in addresses if other is not self.current and other.failed_at < recently]:
                return random.choice(others)
        return self.current

    def update(self, address: Address, began: float, response: Response, discover: bool) -> None:
        """Takes the response to `GET /v1/cluster`."""
        try:
            view = json.loads(response.body)
            identifier = view["cluster"]["id"]
        except (ValueError, KeyError, TypeError):
            self.fail(address, began, "The server is not a kvd node.")
            return
        if identifier != self.id:
            self.fail(address, began, "The node has moved to another cluster.")
            return
        self.succeeded_at = monotonic()
        if not view["quorum"]:
            self.fail(address, began, "The node cannot reach a majority.", FAILURES_BEFORE_LEARNED)
        elif discover and len(view["members"]) > 1:
            names = {member["http"] for member in view["members"] if member["http"] and member["state"] == "active"}
            names -= {other.name for other in self.configured}
            kept = [other for other in self.learned if other.name in names]
            new = list(names - {other.name for other in kept})
            new = random.sample(new, min(len(new), MAX_LEARNED - len(kept)))
            self.learned = kept + [Address(name, self._token, False) for name in new]
