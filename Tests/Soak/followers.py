"""Actors that react to the writers: watchers with mirrors, log followers and workers."""

import json

from actors import Actor, compare_maps, value_of
from dataset import partition_of
from fleet import CONNECTION_ERRORS, RETRYABLE
from http1 import request


class Worker(Actor):
    """Serves the requests of a `JobSender`."""

    interval = 0
    is_writer = False

    def __init__(self, fleet, name, sender):
        super().__init__(fleet, name)
        self.path = f"/v1/maps/{sender.name}"

    def step(self):
        response = self.client.expect("GET", f"{self.path}?handle=add&wait=1s", statuses=(200, 204))
        if response.status == 200:
            job = response.json()
            total = str(int(job["value"] or 0) + 1)
            self.client.expect("POST", f"{self.path}?done={job['ticket']}",
                               json.dumps({"value": total, "reply": total}).encode(), statuses=(204, 409))


class Stream(Actor):
    """Follows server-sent events as a browser does: after a disconnect it continues at the next node, behind the last
    id. A step is one connection."""

    interval = 0.1
    is_writer = False

    def __init__(self, fleet, name, path):
        super().__init__(fleet, name)
        self.path = path
        self.last_id = None
        self.events = 0

    def receive(self, fields):
        raise NotImplementedError

    def step(self):
        headers = {"Accept": "text/event-stream"} | ({"Last-Event-ID": self.last_id} if self.last_id else {})
        try:
            with self.fleet.http(self.fleet.next_node(), timeout=120) as connection:
                connection.send(request("GET", self.path, headers=headers))
                head = connection.head()
                if head.status not in RETRYABLE:
                    assert head.status == 200, f"GET {self.path}: {head.status} {bytes(connection.buffer[:300])}"
                    self._follow(connection.stream(head))
        except CONNECTION_ERRORS:
            pass

    def _follow(self, body):
        """An event that the end of the connection cuts short is dropped."""
        pending, searched = bytearray(), 0
        while not self.is_stopped and (received := body.read1()):
            pending += received
            if (end := pending.rfind(b"\n\n", searched)) >= 0:
                for block in pending[:end].split(b"\n\n"):
                    self._dispatch(block.decode())
                del pending[:end + 2]
            searched = max(0, len(pending) - 1)

    def _dispatch(self, block):
        fields = dict(line.partition(": ")[::2] for line in block.split("\n"))
        if "data" in fields:
            self.events += 1
            self.receive(fields)
        self.last_id = fields.get("id", self.last_id)


class Mirror(Stream):
    """Keeps a copy of a map from its watch events alone. `expected` returns what the map should have."""

    def __init__(self, fleet, name, map_name, expected, prefix="", is_atomic=False):
        super().__init__(fleet, name, f"/v1/watch?map={map_name}" + (f"&prefix={prefix}" if prefix else ""))
        self.map_name, self.expected, self.is_atomic = map_name, expected, is_atomic
        self.values = {}

    def receive(self, fields):
        event, data = fields["event"], json.loads(fields["data"])
        if event == "put":
            self.values[data["key"]] = value_of(data)
        elif event in ("delete", "expire"):
            self.values.pop(data["key"], None)
        elif event == "reset":
            partitions = set(data["partitions"])
            self.values = {key: value for key, value in self.values.items()
                           if partition_of(self.map_name, key.encode(), self.is_atomic) not in partitions}
        else:
            assert event == "mark", f"unexpected event {event}: {data}"

    def differences(self, client, low, high):
        return compare_maps(self.values.copy(), {key: [value] for key, value in self.expected().items()})


class LogFollower(Stream):
    """Must get each message of an `Appender` once, in order."""

    def __init__(self, fleet, name, appender):
        super().__init__(fleet, name, f"/v1/logs/{appender.name}")
        self.appender = appender
        self.position = 0

    def receive(self, fields):
        position = self.position + 1
        assert "event" not in fields, f"got {fields} instead of message {position}"
        assert int(fields["id"]) == position, f"got message {fields['id']} instead of {position}"
        assert fields["data"].encode() == self.appender.message(position), f"wrong message {position}: {fields}"
        self.position = position

    def differences(self, client, low, high):
        if self.position != (sent := self.appender.done * self.appender.batch):
            yield f"has {self.position} of {sent} messages"
