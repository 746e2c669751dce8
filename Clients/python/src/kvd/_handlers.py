"""Requests for workers: sending them, serving them, and checking writes."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeVar

from ._call import JOB_TIME, POLL_SECONDS, Call, Kind, check
from ._codec import (
    JSON, JSON_TYPE, Codec, content_type, decode, dumps, embed, embed_base64, scan_object, scanned_bytes)
from ._effects import Invoke, Op, Parallel, Shield
from ._errors import ClosedError, DecodeError, KVError, RefusedError
from ._events import logger
from ._http import Response, has_member, is_empty
from ._keys import KeyOperations
from ._methods import operation
from ._recent import parse_version
from ._types import Concern, Duration, concern_parameter, format_duration, parameter

V = TypeVar("V")
Job = dict[str, Any]

# The error statuses that nodes of every version accept from a worker.
STATUSES = frozenset((400, 401, 403, 404, 406, 409, 410, 412, 413, 415, 422, 428, 500, 501, 502))


@dataclass
class Request(Generic[V]):
    """What a handler gets. If it changes `value` or sets `ttl`, the key is written; None deletes it."""

    key: str
    body: Any
    value: V | None
    ttl: Duration | None = None


@dataclass(frozen=True)
class Write(Generic[V]):
    """A write to be checked. `old` is None for a new key, and `new` for a deletion."""

    key: str
    old: V | None
    new: V | None


def _job_value(codec: Codec[V], job: Job, name: str) -> V | None:
    value, source = job[name]
    if value is None:
        return None
    try:
        label = job.get("value_type") if name == "value" else None
        return decode(codec, scanned_bytes({**job, "type": label}, name), job["key"])
    except (DecodeError, UnicodeError):
        # A job does not say whether a string was stored as text or as JSON.
        if codec.content_type != JSON_TYPE or "base64" in job:
            raise
        return decode(codec, source.encode(), job["key"])


def _is_job(response: Response) -> bool:
    return is_empty(response) or has_member("ticket")(response)


_POLL = Kind(None, _is_job, has_timeout=False, wait=POLL_SECONDS)
_FINISH = Kind(None, is_empty, is_write=True, has_timeout=False, wait=2)


def _is_reply(codec: Codec[Any], response: Response) -> bool:
    """A reply for a missing key has no revision, and any content. Nodes send Cache-Control with every Content-Type."""
    if (label := response.header(b"content-type")) is None:
        return response.status < 300 and (not response.body or codec.content_type != JSON_TYPE)
    is_page = label.startswith("text/html") and not codec.content_type.startswith("text/html")
    return response.status < 300 and not is_page and response.header(b"cache-control") is not None


def _rejection(status: int, reason: str) -> str:
    reason = reason.encode(errors="replace")[:1000].decode(errors="ignore")
    return dumps({"status": status if status in range(400, 600) else 500, "reply": reason})


class HandlerOperations(KeyOperations[V]):
    @operation
    def send(self, key: str, type: str, body: Any = None, *, codec: Codec[Any] = JSON,
             answer: Literal["reply", "ack", "none"] = "reply", concern: Concern | None = None, timeout: Duration = 30
             ) -> Op[Any]:
        """Has a worker serve a request for the key, and returns its reply. `codec` is for the body and the reply.

        With `answer="ack"` it returns None once the key's owner has the request, and with "none" once any node has it.
        """
        core, data = self._core, codec.encode(body)
        query = parameter("send", type) + parameter("answer", answer) + concern_parameter(concern)
        lane = core.jobs.lane(self.name, type) if answer == "reply" else "send"
        kind = Kind(lane, lambda response: _is_reply(codec, response), is_write=True, is_grouped=answer != "reply",
                    wait=JOB_TIME)
        call = self._call(kind, "POST", key, query, core.deadline(timeout),
                          f"Content-Type: {content_type(codec, data)}\r\n", data)
        count = core.writes.count
        response = check((yield from core.write_with_key(call, core.ordinary_key())))
        if response.tag:
            core.writes.record(self.name, key, version := parse_version(response.tag), count)
            if 0 <= call.partition != version[0]:
                core.ring.learn(self.name, key, version[0])
        if answer != "reply" or not response.body and codec.content_type == JSON_TYPE:
            return None
        if codec is JSON and response.header(b"content-type") != JSON_TYPE:
            # Workers in other languages may reply with plain text.
            try:
                return codec.decode(response.body)
            except ValueError:
                return response.body.decode(errors="replace")
        return decode(codec, response.body, key)

    @operation
    def handle(self, type: str, handler: Callable[[Request[V]], Any], *, codec: Codec[Any] = JSON,
               concurrency: int = 8) -> Op[None]:
        """Serves requests of one type until it is cancelled or the client is closed. Running handlers then finish.

        The handler's result is the reply. A `RefusedError` that it raises reaches the sender, as does any other
        exception with status 500. The handler may be called again for a request, but only one result is applied.
        """
        def serve(job: Job) -> Op[str]:
            request = Request(job["key"], _job_value(codec, job, "body"), _job_value(self._codec, job, "value"))
            before = None if request.value is None else self._codec.encode(request.value)
            reply = yield Invoke(handler, request)
            after = None if request.value is None else self._codec.encode(request.value)
            parts: dict[str, tuple[Codec[Any], bytes]] = {}
            members = []
            if reply is not None:
                parts["reply"] = codec, codec.encode(reply)
            if after is None and before is not None:
                members.append('"value":null')
            elif after is not None and (after != before or request.ttl is not None):
                parts["value"] = self._codec, after
                if request.ttl is not None:
                    members.append(f'"ttl":"{format_duration(request.ttl)}"')
            texts = {name: embed(content_type(each, data), data) for name, (each, data) in parts.items()}
            if None in texts.values():
                texts = {name: embed_base64(data) for name, (_, data) in parts.items()}
                members.append('"base64":true')
            return "{" + ",".join(members + [f'"{name}":{text}' for name, text in texts.items()]) + "}"

        return self._serve(type, serve, concurrency)

    @operation
    def check(self, checker: Callable[[Write[V]], Any], *, concurrency: int = 8) -> Op[None]:
        """Checks each write of a map with the mode `checked`, until it is cancelled or the client is closed.

        The checker rejects a write by raising `RefusedError`.
        """
        def serve(job: Job) -> Op[str]:
            try:
                new = _job_value(self._codec, job, "body")
            except DecodeError as error:
                raise RefusedError(422, str(error)) from None
            yield Invoke(checker, Write(job["key"], _job_value(self._codec, job, "value"), new))
            return "{}"

        return self._serve("write", serve, concurrency)

    def _serve(self, type: str, serve: Callable[[Job], Op[str]], concurrency: int) -> Op[None]:
        if concurrency < 1:
            raise ValueError("concurrency must be at least 1.")
        yield Parallel([self._work(type, serve) for _ in range(concurrency)])
        if self._core.jobs.is_draining:
            # The program may exit as soon as this returns.
            yield from self._core.jobs.drain()

    def _work(self, type: str, serve: Callable[[Job], Op[str]]) -> Op[None]:
        query = parameter("handle", type) + f"&wait={POLL_SECONDS}s"
        while not self._core.jobs.is_draining:
            try:
                response = check((yield from self._core.poll(_POLL, self._path, query)))
            except ClosedError:
                return
            if response.status != 204:
                # A job cannot be handed back. If it were dropped, its key would stall until the job's timeout.
                yield Shield(self._core.jobs.run(self._complete(scan_object(response.body.decode())[0], serve)))

    def _complete(self, job: Job, serve: Callable[[Job], Op[str]]) -> Op[None]:
        try:
            yield from self._look_up_value_type(job)
            fallback = None
            try:
                result = (yield from serve(job)).encode()
            except RefusedError as error:
                result = _rejection(error.status, error.reason).encode()
                if error.status not in STATUSES:
                    fallback = _rejection(500, error.reason).encode()
            except Exception as error:
                logger.exception("The handler for %r of %s failed.", job.get("type"), self.name)
                result = _rejection(500, f"The handler failed: {error!r}").encode()
            response = yield from self._finish(job, result)
            if response.status == 400 and fallback:
                yield from self._finish(job, fallback)
            elif response.status in (400, 413):
                # No other worker would do better.
                reason = f"The handler's result was refused. {response.reason}"
                yield from self._finish(job, _rejection(response.status, reason).encode())
        except KVError as error:
            logger.info("A job of %s could not be completed, and will be dispatched again: %s", self.name, error)

    def _look_up_value_type(self, job: Job) -> Op[None]:
        """In a job, the JSON string "1" looks like the text 1. Only the stored value tells them apart."""
        value, _ = job["value"]
        if not isinstance(value, str) or "base64" in job or self._codec.content_type != JSON_TYPE:
            return
        try:
            json.loads(value)
        except ValueError:
            return
        # If the key has changed in the meantime, the node rejects the job's result.
        response = yield from self._read(job["key"], "linearizable", self._core.deadline(JOB_TIME))
        if response.status == 200:
            job["value_type"] = response.header(b"content-type")

    def _finish(self, job: Job, result: bytes) -> Op[Any]:
        return self._core.call(Call(_FINISH, "POST", self._path, parameter("done", job["ticket"]),
                                    self._core.deadline(JOB_TIME), body=result))
