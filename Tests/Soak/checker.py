"""Compares a cluster with the model. Each check returns a list of differences, which is empty if all is well."""

import time
from collections import defaultdict
from random import Random

from bulk import BulkClient
from dataset import VALUE_OMITTED, VERDICTS, zeros
from fleet import COPIES, PARTITIONS, Client, parallel

# Differences that a scan keeps; it counts the rest.
EXAMPLES = 20
# The default of `limits.idempotencyWindow`.
IDEMPOTENCY_SECONDS = 600


def eventually(fleet, check, seconds, note=None):
    """Repeats a check until it finds nothing or the time is over: copies and followers may lag behind the writers.
    `note` is told of a long lag."""
    began, last = time.monotonic(), None
    while (differences := check()) and time.monotonic() < began + seconds:
        last = differences[0]
        fleet.pause(0.25)
    if note and last and not differences and (lag := time.monotonic() - began) > 5:
        note(f"took {lag:.0f} s to catch up: {last}")
    return differences


def record_differences(dataset, index, record, low, high):
    """Compares the result of reading one key with its generations from `low` to `high`."""
    values = [dataset.value(index, generation) for generation in range(low[index], high[index] + 1)]
    if (record and record.value) not in values:
        kind = "missing key" if record is None else "wrong value" if any(values) else "extra key"
        return [f"{kind} {dataset.key(index).decode()}"]
    if record and not dataset.expiry_matches(index, record.expiry):
        return [f"wrong expiry {dataset.key(index).decode()}"]
    return []


class Scan:
    """Lists one copy of each partition of a dataset, and compares every key. `bounds` has the lowest and the highest
    generation of each key; by default exactly the current ones."""

    def __init__(self, fleet, dataset, bounds=None):
        self.fleet, self.dataset = fleet, dataset
        self.low, self.high = bounds or (dataset.generations[:],) * 2
        self.seen = zeros("B", dataset.count)
        self.examples, self.omitted = [], 0

    def run(self, holders, visit=None):
        """`holders` names the node to ask for each partition. `visit` gets the client and the indices of each page."""
        def work(name):
            with BulkClient(self.fleet, self.fleet.named(name)) as client:
                for partition in (each for each in range(PARTITIONS) if holders[each] == name):
                    for records, count in client.pages(self.dataset, partition):
                        indices = self._compare(client, records, count)
                        if visit:
                            visit(client, indices)

        parallel(work, set(holders))
        differences = self.examples + ([f"{self.omitted} more keys differ"] if self.omitted else [])
        count, keys = self.dataset.missing(self.low, self.high, self.seen)
        missing = [f"missing key {key.decode()} ({count} in all)" for key in keys]
        return [f"{self.dataset.name}: {difference}" for difference in missing + differences]

    def _compare(self, client, records, count):
        """Returns the indices of the page, or none if it has a difference."""
        indices, findings = self.dataset.compare(self.low, self.high, self.seen, records, count)
        differences = []
        for verdict, index, key in findings:
            if verdict == VALUE_OMITTED:
                record, = client.read(self.dataset, [index])
                differences += record_differences(self.dataset, index, record, self.low, self.high)
            else:
                differences.append(f"{VERDICTS[verdict]} {key.decode(errors='replace')}")
        kept = differences[:max(0, EXAMPLES - len(self.examples))]
        self.examples += [f"{difference} on {client.node.label}" for difference in kept]
        self.omitted += len(differences) - len(kept)
        return indices[:0] if differences else indices

    @property
    def keys(self):
        return self.seen.tobytes().count(1)


def check_copies(fleet, dataset, bounds=None):
    """Compares every key in every copy. Returns the differences and the number of records compared."""
    ring = fleet.ring()
    scans = [Scan(fleet, dataset, bounds) for _ in range(max(len(partition["synced"]) for partition in ring))]

    def scan(copy):
        return scans[copy].run([each["synced"][copy % len(each["synced"])] for each in ring])

    return sum(parallel(scan, range(len(scans))), []), sum(each.keys for each in scans)


def check_lookups(fleet, dataset, seed, bounds=None):
    """Reads a sample of keys through each node: a listing doesn't show that a key can be found by its hash."""
    low, high = bounds or (dataset.generations,) * 2
    random, differences = Random(seed), []
    for node in fleet.nodes:
        indices = random.sample(range(dataset.count), min(dataset.count, 2000))
        with BulkClient(fleet, node) as client:
            for index, record in zip(indices, client.read(dataset, indices)):
                differences += [f"{dataset.name}: {difference} read through {node.label}"
                                for difference in record_differences(dataset, index, record, low, high)]
    return differences


def check_sorted_pages(fleet, dataset, prefixes):
    """Reads sorted pages over HTTP that start at these prefixes."""
    differences = []
    with Client(fleet) as client:
        for prefix in prefixes:
            expected, keys = sorted(dataset.with_prefix(prefix))[:1000], []
            after = prefix
            while after and len(keys) < len(expected):
                page = client.expect("GET", f"/v1/maps/{dataset.name}?order=key&after={after}&limit=1000").json()
                keys, after = keys + page["keys"], page["next"]
            if keys[:len(expected)] != expected:
                differences.append(f"{dataset.name}: wrong sorted page after {prefix}")
    return differences


def check_actors(fleet, actors, bounds=None):
    """`bounds` has the least and the most steps of each actor; by default exactly those that it has done."""
    with Client(fleet) as client:
        return [f"{actor.name}: {difference}" for actor in actors
                for difference in actor.differences(client, *(bounds[actor] if bounds else (actor.done,) * 2))]


def compare_digests(ring, digests, matched):
    """`digests` has the `data` of /v1/cluster by node name. All holders of a partition must report the same, now or in
    an earlier call: `matched` collects the partitions for which they did."""
    reports = defaultdict(dict)
    for name, data in digests.items():
        for revision, digest in data.items():
            reports[int(revision.partition("-")[0])][name] = f"{revision} {digest}"
    matched.update(number for number, found in reports.items()
                   if set(found) == set(ring[number]["synced"]) and len(set(found.values())) == 1)
    return [f"copies of partition {number} differ: {found}, held by {ring[number]['synced']}"
            for number, found in sorted(reports.items()) if number not in matched]


def digest_check(fleet):
    """Returns a check that passes once the copies of each partition have matched. The results of idempotent appends
    keep expiring while the writers pause, so a log's partition may never have a current digest. Its copies are compared
    by `recent_data`, without the digests that the nodes had before this check."""
    matched, earlier = set(), {}

    def check():
        views = {node.name: fleet.json(node, "/v1/cluster?data") for node in fleet.nodes}
        if silent := [name for name, view in views.items() if not view]:
            return [f"{name} does not report its data" for name in silent]
        ring = fleet.ring()
        recent = {}
        for name, view in views.items():
            digests = view.get("recent_data", {})
            known = earlier.setdefault(name, set(digests))
            recent[name] = {revision: digest for revision, digest in digests.items() if revision not in known}
        compare_digests(ring, recent, matched)
        differences = compare_digests(ring, {name: view["data"] for name, view in views.items()}, matched)
        missing = {name: view["data_partitions"] - sum(name in ring[number]["synced"] for number in matched)
                   for name, view in views.items()}
        return differences or [f"{name} has no digest of {count} partitions"
                               for name, count in missing.items() if count > 0]

    return check


def check_key_count(fleet, records, actors, append_times=(), interrupted_appends=0):
    """The nodes store the `records` of the datasets and the keys of the actors, and nothing else: no keys of other
    maps, no expired keys, and none of partitions that they gave up. The result of an idempotent append to a log counts
    as a key until it expires. Those of `interrupted_appends` may have survived a crash."""
    with Client(fleet) as client:
        keys = sum(actor.stored_keys(client) for actor in actors)
    ages = [time.monotonic() - moment for moment in append_times]
    least, most = (records + min(COPIES, len(fleet.nodes)) * (keys + sum(age < limit for age in ages))
                   for limit in (IDEMPOTENCY_SECONDS - 60, IDEMPOTENCY_SECONDS + 60))
    most += COPIES * interrupted_appends
    counts = {node.label: int(fleet.metrics(node)["kvd_keys"]) for node in fleet.nodes}
    return [] if least <= sum(counts.values()) <= most else [f"kvd_keys is {counts}, not {least} to {most} in all"]


def check_nothing_lost(fleet):
    with Client(fleet) as client:
        lost = client.expect("GET", "/v1/lost").json()
    return [f"/v1/lost has {name}: {lost[name]!s:.200}" for name in ("lost", "partitions", "incomplete") if lost[name]]
