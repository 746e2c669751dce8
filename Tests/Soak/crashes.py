"""Phases that kill a majority or all of the nodes. With data directories, that loses at most the last second."""

import json
import threading
import time
from contextlib import suppress
from functools import partial

import checker
from fleet import CONNECTION_ERRORS, Client, parallel

# Seconds of confirmed writes that a crash may lose, and that the writers run before it.
MOST_LOST, WRITING = 1, 4


class Sequence:
    """Numbered writes, one at a time and without retries, up to the first that fails. Here each has its own key."""

    def __init__(self, name, is_synced):
        self.name, self.is_synced = name, is_synced
        self.sync = f"sync={str(is_synced).lower()}"
        # When each write was confirmed, and its revision.
        self.confirmed = []

    def request(self, number):
        return "PUT", f"/v1/maps/{self.name}/{number}?{self.sync}", b"%d" % number

    def run(self, fleet, stop):
        with suppress(*CONNECTION_ERRORS), fleet.http(fleet.next_node()) as connection:
            while not stop.is_set():
                response = connection.call(*self.request(len(self.confirmed)))
                if response.status >= 300:
                    return
                self.confirmed.append((time.monotonic(), response.header("etag")))

    def required(self, crashed):
        """How many writes must have survived a crash at that time."""
        return sum(self.is_synced or moment < crashed - MOST_LOST for moment, _ in self.confirmed)

    def differences(self, client, required):
        def position(tag):
            return [int(part) for part in tag.strip('"').split("-")]

        found = [f"write {number} is lost" for number in range(required)
                 if client.call("GET", f"/v1/maps/{self.name}/{number}?read=linearizable").body != b"%d" % number]
        # The last revisions are those that the disks may not know.
        for number, (_, old) in list(enumerate(self.confirmed))[-100:]:
            new = client.expect(*self.request(number)).header("etag")
            if position(new) <= position(old):
                found.append(f"revision {new} follows {old}")
        return found


class Batches(Sequence):
    """Each write increments all counters of an atomic map."""

    def operations(self, kind):
        return json.dumps([{"op": kind, "map": self.name, "key": key} for key in "abcdefgh"]).encode()

    def request(self, number):
        return "POST", f"/v1/batch?atomic=true&{self.sync}", self.operations("incr")

    def differences(self, client, required):
        results = client.expect("POST", "/v1/batch?atomic=true", self.operations("get")).json()
        counts = {int(result.get("value", 0)) for result in results}
        is_right = len(counts) == 1 and required <= min(counts) <= len(self.confirmed) + 1
        return [] if is_right else [f"the counters are {counts}"]


class Appends(Sequence):
    """Each write is a message of a log."""

    def request(self, number):
        return "POST", f"/v1/logs/{self.name}?{self.sync}", b"%d" % number

    def differences(self, client, required):
        last = client.expect("GET", f"/v1/logs/{self.name}?limit=1").json()["last"]
        return [f"message {number + 1} is lost or wrong" for number in range(max(last, required))
                if client.call("GET", f"/v1/logs/{self.name}/{number + 1}").body != b"%d" % number]


def crash(run, name, count):
    """Kills `count` nodes under load, and starts them again. Returns /v1/lost."""
    def kill():
        fleet.wait(lambda: all(each.confirmed for each in sequences), "the first writes")
        fleet.pause(WRITING + run.random.random())
        for node in victims:
            node.may_exit = True
        crashed = time.monotonic()
        for node in victims:
            node.process.kill()
        stop.set()
        fleet.kill(*victims)
        return crashed

    fleet, victims, stop = run.fleet, run.random.sample(run.fleet.nodes, count), threading.Event()
    sequences = [kind(f"{name}-{kind.__name__.lower()}{'-synced' * is_synced}", is_synced)
                 for kind in (Sequence, Batches, Appends) for is_synced in (False, True)]
    with Client(fleet) as client:
        for each in sequences:
            if isinstance(each, Batches):
                client.expect("PUT", f"/v1/maps/{each.name}", b'{"mode":"atomic"}')
    crashed, *_ = parallel(lambda act: act(), [kill, *(partial(each.run, fleet, stop) for each in sequences)])
    for node in victims:
        fleet.start(node.host)
        fleet.pause(run.random.random())
    fleet.wait_balanced()
    run.note(f"{', '.join(node.label for node in victims)} were back after {time.monotonic() - crashed:.1f} s")
    run.expect("digests of all copies", checker.eventually(fleet, checker.digest_check(fleet), run.patience))
    with Client(fleet) as client:
        for each in sequences:
            required = each.required(crashed)
            run.expect(f"{each.name}: the first {required:,} of {len(each.confirmed):,} writes",
                       each.differences(client, required))
        return client.expect("GET", "/v1/lost").json()


def crash_majority(run):
    crash(run, "majority", len(run.fleet.nodes) // 2 + 1)


def crash_all(run):
    began = time.time()
    restored = crash(run, "all", len(run.fleet.nodes)).get("restored")
    is_reported = restored and not restored["final"] and restored["complete"] and restored["time"] > 1000 * began
    run.expect("/v1/lost reports the crash", [] if is_reported else [str(restored)])


def check_older_data(run):
    for dataset in run.datasets:
        differences, records = checker.check_copies(run.fleet, dataset, run.snapshot_bounds.get(dataset))
        run.expect(f"every copy of {dataset.name} ({records:,} records)", differences)
