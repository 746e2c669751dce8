"""The library's exceptions, and their codes."""

_CODES = {400: "invalid", 401: "unauthenticated", 403: "forbidden", 404: "not-found", 409: "conflict",
          412: "condition-failed", 413: "too-large", 414: "too-large", 422: "key-reused", 429: "too-many-requests",
          431: "too-large", 503: "unavailable", 504: "unknown-outcome", 507: "out-of-memory"}


class KVError(Exception):
    """Base class of the library's errors. Unlike the message, `code` never changes."""

    code = "error"


class RefusedError(KVError):
    """A node rejected the call, and nothing was changed. Handlers raise it to reject a request."""

    # For an increment beyond its limit: the seconds until the counter expires, if the node reports them.
    ttl: float | None = None

    def __init__(self, status: int, reason: str, code: str | None = None) -> None:
        super().__init__(status, reason)
        self.status = status
        self.reason = reason
        self.code = code or status_code(status)

    def __str__(self) -> str:
        return f"{self.reason} (status {self.status})"


class ConditionFailedError(RefusedError):
    """The key did not meet the write's condition (412)."""


class UnavailableError(KVError):
    """No node could execute the call in time, and nothing was changed."""

    code = "unavailable"


class ClosedError(UnavailableError):
    """The client is closed."""

    code = "closed"


class UnknownOutcomeError(KVError):
    """No response arrived in time. The write may have been applied, or may still be."""

    code = "unknown-outcome"


class PartialError(KVError):
    """Some keys of a bulk write failed. `errors` has the error for each of them; all other keys were written."""

    code = "partial"

    def __init__(self, errors: dict[str, KVError]) -> None:
        super().__init__(errors)
        self.errors = errors

    def __str__(self) -> str:
        key, error = next(iter(self.errors.items()))
        return f"The write failed for {len(self.errors)} of the keys, such as {key!r}: {error}"


class DecodeError(KVError, ValueError):
    """The codec cannot decode a stored value. The call itself has succeeded, and `data` has the value's bytes."""

    code = "undecodable"
    data = b""


class LockLostError(KVError):
    """The lock expired or was removed before it was released."""

    code = "lock-lost"


def status_code(status: int) -> str:
    """Returns the code of an error that has none of its own."""
    return _CODES.get(status, "error")


def inferred_code(status: int, reason: str) -> str:
    """Returns the code of an error from a node before 0.5.0, where only the message tells some causes apart."""
    if status == 412 and reason.startswith("An earlier attempt applied"):
        return "lapsed"
    if status == 503 and "requires version" in reason:
        return "upgrade-required"
    return status_code(status)


def with_code(error: KVError, code: str) -> KVError:
    error.code = code
    return error


def refusal(status: int, reason: str, code: str) -> KVError:
    if code == "lapsed":
        return with_code(UnknownOutcomeError(
            "The write was applied, but its result is unknown: the key has expired or changed."), code)
    if code == "acknowledged":
        return with_code(UnknownOutcomeError(f"The write may have been applied. {reason}"), code)
    return (ConditionFailedError if status == 412 else RefusedError)(status, reason, code)
