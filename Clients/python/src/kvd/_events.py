"""What a client reports about its connections and calls."""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, TypeVar

T = TypeVar("T")

logger = logging.getLogger("kvd")

EventKind = Literal["connect", "disconnect", "cluster_change"]
Outcome = Literal["done", "refused", "unavailable", "unknown", "cancelled", "error"]


@dataclass(frozen=True)
class Event:
    """An address has started or stopped working, or the client has continued with a new cluster there."""

    kind: EventKind
    address: str
    # The reason of a disconnection, or else the cluster's id.
    detail: str


@dataclass(frozen=True)
class CallReport:
    """A finished call. `operation` is the name of its method."""

    operation: str
    outcome: Outcome
    seconds: float


@dataclass(frozen=True)
class Metrics:
    """The requests that a client's calls have sent, those of them that were retries, and its open connections."""

    requests: int
    retries: int
    connections: int


def notify(listener: Callable[[T], object] | None, argument: T) -> None:
    """A listener that fails must not fail a call."""
    try:
        if listener:
            listener(argument)
    except Exception:
        logger.exception("The listener for %r failed.", argument)
