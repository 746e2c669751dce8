"""The library's exceptions."""


class KVError(Exception):
    """Base class of the library's errors."""


class RefusedError(KVError):
    """A node rejected the call, and nothing was changed. Handlers raise it to reject a request."""

    # For an increment beyond its limit: the seconds until the counter expires, if the node reports them.
    ttl: float | None = None

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(status, reason)
        self.status = status
        self.reason = reason

    def __str__(self) -> str:
        return f"{self.reason} (status {self.status})"


class ConditionFailedError(RefusedError):
    """The key did not meet the write's condition (412)."""


class UnavailableError(KVError):
    """No node could execute the call in time, and nothing was changed."""


class ClosedError(UnavailableError):
    """The client is closed."""


class UnknownOutcomeError(KVError):
    """No response arrived in time. The write may have been applied, or may still be."""


class PartialError(KVError):
    """Some keys of a bulk write failed. `errors` has the error for each of them; all other keys were written."""

    def __init__(self, errors: dict[str, KVError]) -> None:
        super().__init__(errors)
        self.errors = errors

    def __str__(self) -> str:
        key, error = next(iter(self.errors.items()))
        return f"The write failed for {len(self.errors)} of the keys, such as {key!r}: {error}"


class DecodeError(KVError, ValueError):
    """The codec cannot decode a stored value."""


class LockLostError(KVError):
    """The lock expired or was removed before it was released."""


def refusal(status: int, reason: str) -> KVError:
    # Only the message distinguishes this from a condition that failed.
    if status == 412 and reason.startswith("An earlier attempt applied"):
        return UnknownOutcomeError("The write was applied, but its result is unknown: the key has expired or changed.")
    return (ConditionFailedError if status == 412 else RefusedError)(status, reason)
