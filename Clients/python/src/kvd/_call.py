"""Describes a request, and decides what its failed attempts mean."""

import math
from dataclasses import dataclass

from ._cluster import Address
from ._errors import KVError, UnknownOutcomeError, refusal
from ._http import Expectation, Response, is_replayed

# Seconds that a node may take for the first attempt of a call. It doubles with each attempt that uses it up.
FIRST_ATTEMPT = 1.0
# Seconds that a worker has for a job (`limits.jobTimeout`), and a margin.
JOB_TIME = 12.0
# Seconds that a long poll waits. Behind a load balancer, only its end shows that its node is alive.
POLL_SECONDS = 2
RETRYABLE = frozenset((408, 429, 502, 503, 504))
# A proxy sends these instead of forwarding a request.
PROXY_REFUSALS = frozenset((400, 401, 403, 407, 411, 413, 414, 431))


@dataclass(frozen=True, slots=True)
class Kind:
    """How the requests of one kind are sent."""

    # The requests of a lane share a limit on connections. No lane is specific to a map, which bounds their number.
    lane: str | None
    expected: Expectation = is_replayed
    is_write: bool = False
    # Whether it may be pipelined with others of its lane. Responses come in order, so requests that wait may not.
    is_grouped: bool = False
    # Whether the route accepts the parameter `timeout`, and the seconds that a node may need.
    has_timeout: bool = True
    wait: float = FIRST_ATTEMPT
    is_stream: bool = False


@dataclass(slots=True)
class Call:
    """A request, which is sent until there is a final response. Each parameter in `query` starts with "&"."""

    kind: Kind
    method: str
    path: str
    query: str
    deadline: float
    headers: str = ""
    body: bytes = b""
    # The percent-encoded key, if a proxy might change it in the path. Otherwise `path` ends with the key.
    key: str = ""
    # As `Ring.locate` returns them.
    partition: int = -1
    owner: Address | None = None
    # A parameter that applies only to the current cluster.
    minimum: str = ""
    # Until when it may wait at the node, which postpones its deadline.
    waits_until: float = 0
    # False for a write that needs an idempotency key to be repeated, and has none.
    is_repeatable: bool = True

    def format(self, address: Address, limit: float, now: float, has_key_parameter: bool) -> bytes:
        """`limit` is how long the node may take."""
        path, query = self.path, self.query + self.minimum
        if self.key:
            path, query = (path + "_", f"{query}&key={self.key}") if has_key_parameter else (path + self.key, query)
        if self.waits_until:
            query += f"&wait={max(0, math.ceil((self.waits_until - now) * 1000))}ms"
        if not self.kind.has_timeout:
            start, query = "?" if query else "", query[1:]
        elif limit == FIRST_ATTEMPT:
            start = "?timeout=1000ms"
        else:
            start = f"?timeout={min(int(limit * 1000) + 1, 86_400_000)}ms"
        if self.method == "GET":
            return f"GET {address.prefix}{path}{start}{query} HTTP/1.1\r\n{address.headers}{self.headers}\r\n".encode()
        return (f"{self.method} {address.prefix}{path}{start}{query} HTTP/1.1\r\n{address.headers}{self.headers}"
                f"Content-Length: {len(self.body)}\r\n\r\n").encode() + self.body


def is_retryable(response: Response, expected: Expectation) -> bool:
    if response.status < 400:
        # A proxy may serve a maintenance page, or redirect to one, also after it has lost the node's response.
        return not expected(response)
    if response.is_from_node:
        # A node's own 502 is the final response of a handler.
        return response.status in RETRYABLE and response.status != 502 and not response.is_from_handler
    # A proxy responds with 404 while it has no route, and with any 5xx if it has lost the node's response. nginx then
    # applies the request's method and conditions to its error page, which can turn that into 405 or 412.
    return response.status not in PROXY_REFUSALS


def check_repetition(response: Response) -> None:
    """Takes the final response of a write whose earlier attempt may have been applied."""
    # Nodes do not remember these responses, so they say nothing about that attempt.
    if (response.status >= 500 and not response.is_from_handler or response.status in (401, 403)
            or response.status >= 400 and not response.is_from_node):
        raise UnknownOutcomeError(f"An earlier attempt may have been applied. {response.reason}")
    response.is_repeated = True


def error_of(response: Response) -> KVError:
    return refusal(response.status, response.reason, response.code)


def check(response: Response) -> Response:
    if response.status >= 300:
        raise error_of(response)
    return response
