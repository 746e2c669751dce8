"""Options and results of calls, and their form in requests."""

import math
import re
from dataclasses import dataclass
from datetime import timedelta
from typing import Generic, Literal, NamedTuple, TypeVar
from urllib.parse import quote

V = TypeVar("V")


class Revision(NamedTuple):
    """The version of a value. A later revision of the same key compares greater."""

    partition: int
    epoch: int
    offset: int

    @classmethod
    def parse(cls, text: str) -> "Revision":
        """The inverse of `str`. It also accepts an ETag."""
        partition, epoch, offset = text.strip('"').split("-")
        return cls(int(partition), int(epoch), int(offset))

    def __int__(self) -> int:
        """Orders the revisions of a key. It is the fencing token of the Node.js library, and needs 80 bits."""
        return self.epoch << 48 | self.offset

    def __str__(self) -> str:
        return f"{self.partition}-{self.epoch}-{self.offset}"


Duration = float | timedelta
Concern = Literal["majority", "all", "synced"] | int
ReadLevel = Literal["local", "committed", "linearizable"]
Condition = Literal["absent", "present"] | Revision
Order = Literal["hash", "key", "-key", "value", "-value"]
# A position in a listing: a key, or a number and a key if the order is by value. The key need not exist.
Bound = str | tuple[float, str]
Mode = Literal["replicated", "cache", "atomic", "checked"]


@dataclass(frozen=True)
class Entry(Generic[V]):
    """A value with its revision, and its remaining time to live in seconds, if it has one."""

    value: V
    revision: Revision
    ttl: float | None = None


@dataclass(frozen=True)
class Settings:
    """The settings of a map. `ttl` is in seconds."""

    mode: Mode
    ttl: float | None
    replicas: int | None
    history: int
    evict: bool | None = None
    quota: int = 0
    sync: bool = False
    lease: bool = False
    read: ReadLevel = "local"
    cache_control: str | None = None


_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
# Only these keys are safe in a path. Proxies decode paths, merge slashes and resolve dots in them.
is_plain_key = re.compile(r"[\w:-][\w:.-]*", re.ASCII).fullmatch
_UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400}


def check_name(name: str) -> str:
    """Returns a plain str: a member of a string enum would be formatted as "Class.MEMBER"."""
    if not (match := _NAME.fullmatch(name)):
        raise ValueError(f"Invalid name {name!r}: use letters, digits and ._-, and start with a letter or digit.")
    return match[0]


def check_key(key: str) -> str:
    if not isinstance(key, str):
        raise TypeError(f"A key must be a str, not {type(key).__name__}.")
    if not key:
        raise ValueError("A key must not be empty.")
    return key


def quote_key(key: str) -> str:
    # Nodes before 0.5.0 need the key in the path, where escaped dots get past some proxies.
    return quote(check_key(key), safe="").replace(".", "%2E")


def parameter(name: str, value: object) -> str:
    return "" if value is None else f"&{name}={quote(value if isinstance(value, str) else str(value), safe='')}"


def concern_parameter(concern: Concern | None) -> str:
    return "&sync=true" if concern == "synced" else parameter("w", concern)


def seconds(duration: Duration) -> float:
    number = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not 0 < number < math.inf:
        raise ValueError(f"A duration must be positive and finite, not {duration!r}.")
    return number


def format_duration(duration: Duration) -> str:
    return f"{max(1, round(seconds(duration) * 1000))}ms"


def parse_duration(text: str) -> float:
    digits = text.rstrip("msdh")
    return int(digits) * _UNITS[text[len(digits):] or "s"]


def format_ttl(ttl: Duration) -> str:
    """Formats the time to live of a stored value for a query. `math.inf` overrides the map's default."""
    return "none" if ttl == math.inf else format_duration(ttl)


def ttl_member(formatted: str) -> str:
    """Converts the result of `format_ttl` for a JSON batch, which has another spelling of "none"."""
    return "0ms" if formatted == "none" else formatted


def ttl_parameters(ttl: Duration | None, renew: bool = True) -> str:
    return ("" if ttl is None else "&ttl=" + format_ttl(ttl)) + ("" if renew else "&renew=false")


def condition_field(condition: Condition) -> tuple[str, str]:
    """Returns the name and value of the header, which batches use too."""
    if isinstance(condition, Revision):
        return "if-match", f'"{condition}"'
    if condition not in ("absent", "present"):
        raise ValueError(f'A condition is "absent", "present" or a Revision, not {condition!r}.')
    return "if-none-match" if condition == "absent" else "if-match", "*"
