"""Client for kvd, with a blocking API (`Client`) and an asyncio API (`AsyncClient`)."""

from ._atomic import Delete, Get, Increment, Set
from ._blocking import Stream
from ._client import (
    AsyncClient, AsyncJob, AsyncLock, AsyncLog, AsyncMap, AsyncQueue, Client, Job, Lock, Log, Map, Queue)
from ._codec import BYTES, JSON, TEXT, Codec
from ._errors import (
    ClosedError, ConditionFailedError, DecodeError, KVError, LockLostError, PartialError, RefusedError,
    UnavailableError, UnknownOutcomeError)
from ._events import CallReport, Event, Metrics
from ._handlers import Request, Write
from ._log import Message
from ._queue import DeadLetter, QueueStatus
from ._types import Bound, Concern, Condition, Duration, Entry, Mode, Order, ReadLevel, Revision, Settings
from ._watch import Change, Gap, Replica

__all__ = [
    "BYTES", "JSON", "TEXT", "AsyncClient", "AsyncJob", "AsyncLock", "AsyncLog", "AsyncMap", "AsyncQueue", "Bound",
    "CallReport", "Change", "Client", "ClosedError", "Codec", "Concern", "Condition", "ConditionFailedError",
    "DeadLetter", "DecodeError", "Delete", "Duration", "Entry", "Event", "Gap", "Get", "Increment", "Job", "KVError",
    "Lock", "LockLostError", "Log", "Map", "Message", "Metrics", "Mode", "Order", "PartialError", "Queue",
    "QueueStatus", "ReadLevel", "RefusedError", "Replica", "Request", "Revision", "Set", "Settings", "Stream",
    "UnavailableError", "UnknownOutcomeError", "Write",
]
