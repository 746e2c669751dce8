"""Clients that run in the background of all phases. This module has those that write; followers.py has the others."""

import base64
import json
import re
import threading
import time
from array import array
from collections import defaultdict
from contextlib import ExitStack, contextmanager
from random import Random

from bulk import BulkClient
from fleet import Client, Stopped
from listing import listed


def value_of(entry):
    """The bytes of a value in a listing, a log or an event."""
    return base64.b64decode(entry["value"]) if entry.get("base64") else entry["value"].encode()


def contents(client, map_name):
    return {entry["key"]: value_of(entry) for entry in listed(client, f"/v1/maps/{map_name}", values="true")}


def compare_maps(actual, allowed):
    """Yields the differences from `allowed`, which has the possible values of each key; None stands for no value."""
    for key in sorted(actual.keys() | allowed.keys()):
        value, values = actual.get(key), allowed.get(key, [None])
        if value not in values:
            kind = "missing key" if value is None else "extra key" if values == [None] else "wrong value"
            yield f"{kind} {key}: has {value!r:.60}, expected {' or '.join(f'{each!r:.60}' for each in values[:3])}"


class Actor(threading.Thread):
    """Calls `step` until it is stopped. An exception in it ends the run.

    `done` counts the steps. A writer's data follows from that number, so it is all that a checker needs to remember.
    """

    interval = 0.05
    # Whether `paused` holds it back. Those that only react to others keep running.
    is_writer = True
    # Writes in one step.
    batch = 1

    def __init__(self, fleet, name):
        super().__init__(name=name, daemon=True)
        self.fleet = fleet
        self.client = Client(fleet)
        self.done = 0
        self.longest_step = 0
        self.error = None
        self.is_stopped = False
        self.lock = threading.Lock()

    def run(self):
        try:
            while True:
                with self.lock:
                    if self.is_stopped:
                        return
                    began = time.monotonic()
                    self.step()
                    self.done += 1
                    self.longest_step = max(self.longest_step, time.monotonic() - began)
                self.fleet.pause(self.interval)
        except Stopped:
            pass
        except Exception as error:
            self.error = None if self.is_stopped else error
        finally:
            self.client.close()

    def step(self):
        raise NotImplementedError

    def differences(self, client, low, high):
        """Yields how the cluster differs from the state after `low` to `high` steps. Writers are paused meanwhile."""
        return ()

    def stored_keys(self, client):
        """How many keys the map has that this actor writes."""
        return len(listed(client, f"/v1/maps/{self.name}"))

    def once(self, method, target, body=None, statuses=(200, 201)):
        """This step's write. Every 16th is sent again, to another node, as if its response had been lost."""
        headers = {"Idempotency-Key": f"{self.name}-{self.done}", "Content-Type": "text/plain"}
        response = self.client.expect(method, target, body, headers, statuses)
        if self.done % 16 == 15:
            self.client.close()
            again = self.client.expect(method, target, body, headers, statuses)
            # A restart of all nodes in between changes revisions.
            first, second = (re.sub(rb'"revision":"[-0-9]+"', b"", each.body) for each in (response, again))
            assert first == second, f"a retry of {target} returned {again.body}, not {response.body}"
        return response


@contextmanager
def paused(actors):
    """Holds all writers between two steps, so that none has a write in doubt."""
    with ExitStack() as stack:
        for actor in actors:
            if actor.is_writer:
                stack.enter_context(actor.lock)
        yield


class KeyWriter(Actor):
    """Puts and deletes keys, some of which expire. It moves on to new keys, so a lost write isn't covered up later."""

    interval = 0.015

    def __init__(self, fleet, name, seed):
        super().__init__(fleet, name)
        self.random = Random(seed)
        # By key: (step, value) of each write. The value is None if it was a deletion or expires.
        self.history = defaultdict(list)

    def step(self):
        key, choice = f"k{self.done // 2 + self.random.randrange(100)}", self.random.random()
        path = f"/v1/maps/{self.name}/{key}"
        value = None if choice < 0.15 else f"{key} {self.done} ".encode() * self.random.randint(1, 10)
        expires = choice > 0.85
        if value is None:
            self.once("DELETE", path, statuses=(204, 404))
        else:
            self.once("PUT", path + ("?ttl=500ms" if expires else ""), value)
        self.history[key].append((self.done, None if expires else value))

    def expected(self):
        """The map's contents once all times to live have passed."""
        return {key: writes[-1][1] for key, writes in self.history.items() if writes[-1][1] is not None}

    def differences(self, client, low, high):
        allowed = {}
        for key, writes in self.history.items():
            before = [None] + [value for step, value in writes if step < low]
            allowed[key] = before[-1:] + [value for step, value in writes if low <= step < high]
        return compare_maps(contents(client, self.name), allowed)


class Incrementer(Actor):
    """Increments counters in turn. Each response must be the next number: no increment is lost or applied twice."""

    COUNTERS = 32
    query = "op=incr"

    def step(self):
        earlier, counter = divmod(self.done, self.COUNTERS)
        total = int(self.once("POST", f"/v1/maps/{self.name}/c{counter}?{self.query}", b"").body)
        assert total == earlier + 1, f"{self.name}/c{counter} is {total} after {earlier + 1} increments"

    def differences(self, client, low, high):
        def totals(counter):
            least, most = (len(range(counter, steps, self.COUNTERS)) for steps in (low, high))
            return [str(total).encode() if total else None for total in range(least, most + 1)]

        allowed = {f"c{counter}": totals(counter) for counter in range(self.COUNTERS)}
        return compare_maps(contents(client, self.name), allowed)


class JobSender(Incrementer):
    """Has the workers of its map increment the counters."""

    interval = 0.1
    query = "send=add&timeout=3s"


class Transferrer(Actor):
    """Moves amounts between accounts in atomic batches, which also count themselves."""

    interval = 0.1
    ACCOUNTS = 16

    def _changes(self, step):
        source = step % self.ACCOUNTS
        target = (source + 1 + step % 7) % self.ACCOUNTS
        return {"steps": 1, f"a{source}": -step - 1, f"a{target}": step + 1}

    def step(self):
        if not self.done:
            self.client.expect("PUT", f"/v1/maps/{self.name}", b'{"mode":"atomic"}')
        batch = [{"op": "incr", "map": self.name, "key": key, "by": by} for key, by in self._changes(self.done).items()]
        steps = int(self.once("POST", "/v1/batch?atomic=true", json.dumps(batch).encode()).json()[0]["value"])
        assert steps == self.done + 1, f"{self.name} counts {steps} batches after {self.done + 1}"

    def differences(self, client, low, high):
        actual, balances = contents(client, self.name), defaultdict(int)
        for step in range(min(max(int(actual.get("steps", 0)), low), high)):
            for key, by in self._changes(step).items():
                balances[key] += by
        return compare_maps(actual, {key: [str(balance).encode()] for key, balance in balances.items()})


class Appender(Actor):
    """Appends `batch` messages at a time to a log. Each must get the next position."""

    interval = 0.1

    def __init__(self, fleet, name, batch=1):
        super().__init__(fleet, name)
        self.batch = batch
        self.append_times = []

    def message(self, position):
        return f"{self.name} {position} {'.' * (position * 37 % 150)}|".encode()

    def step(self):
        first = self.done * self.batch + 1
        body = b"\n".join(self.message(first + offset) for offset in range(self.batch))
        result = self.once("POST", f"/v1/logs/{self.name}" + ("?split=lines" if self.batch > 1 else ""), body).json()
        assert result.get("first", result.get("position")) == first, f"message {first} of {self.name} got {result}"
        self.append_times.append(time.monotonic())

    def differences(self, client, low, high):
        position = 1
        while True:
            page = client.expect("GET", f"/v1/logs/{self.name}?from={position}&limit=1000", statuses=(200, 404)).json()
            if not page.get("messages"):
                break
            for message in page["messages"]:
                if message["position"] != position:
                    yield f"lost message {position}: the next is {message['position']}"
                    position = message["position"]
                if value_of(message) != self.message(position):
                    yield f"wrong message {position}: {value_of(message)!r:.60}"
                position += 1
        if position - 1 < low * self.batch:
            yield f"lost message {position}: {low * self.batch} were confirmed"
        if position - 1 > high * self.batch:
            yield f"extra message {position - 1}: {high * self.batch} were sent"


class Churner(Actor):
    """Rewrites and deletes keys all over a dataset, so that partitions change while they are copied."""

    interval = 0.1
    # A prime: the walk visits every key before it repeats one.
    STRIDE = 2_147_483_647

    def __init__(self, fleet, dataset):
        super().__init__(fleet, f"churn-{dataset.name}")
        self.client = BulkClient(fleet)
        self.dataset = dataset
        self.batch = 1 + dataset.count // 50_000

    def step(self):
        numbers = range(self.done * self.batch, (self.done + 1) * self.batch)
        indices = (number * self.STRIDE % self.dataset.count for number in numbers)
        # A generation is one byte.
        self.client.update(self.dataset, array("I", (each for each in indices if self.dataset.generations[each] < 255)))
