"""Client for kvd, with a blocking API (`Client`) and an asyncio API (`AsyncClient`)."""

from ._atomic import Delete, Get, Increment, Set
from ._blocking import Stream
from ._client import AsyncClient, AsyncLock, AsyncLog, AsyncMap, Client, Lock, Log, Map
from ._codec import BYTES, JSON, TEXT, Codec
from ._errors import (
    ClosedError, ConditionFailedError, DecodeError, KVError, LockLostError, PartialError, RefusedError,
    UnavailableError, UnknownOutcomeError)
from ._handlers import Request, Write
from ._log import Message
from ._types import Bound, Concern, Condition, Duration, Entry, Mode, Order, ReadLevel, Revision, Settings
from ._watch import Change, Gap, Replica

__all__ = [
    "BYTES", "JSON", "TEXT", "AsyncClient", "AsyncLock", "AsyncLog", "AsyncMap", "Bound", "Change", "Client",
    "ClosedError", "Codec", "Concern", "Condition", "ConditionFailedError", "DecodeError", "Delete", "Duration",
    "Entry", "Gap", "Get", "Increment", "KVError", "Lock", "LockLostError", "Log", "Map", "Message", "Mode", "Order",
    "PartialError", "ReadLevel", "RefusedError", "Replica", "Request", "Revision", "Set", "Settings", "Stream",
    "UnavailableError", "UnknownOutcomeError", "Write",
]
