"""A node joins one that holds much, or somebody takes a snapshot: the sender's memory hardly grows, and its clients
hardly notice."""

import json
import os
import signal
import subprocess
import threading
import time
from dataclasses import dataclass

import pytest

from latency import confined, percentile, probe, undisturbed, watch
from load import Load
from node import BINARY, lasts, until

HOSTS = 3

# How much is there when another node joins; with KVD_JOIN_MIB=5120 (and 18 GiB of memory) what the promise is about.
MEBIBYTES = int(os.environ.get("KVD_JOIN_MIB", "256"))
# From here on a run is long enough, and made on purpose on a machine that does nothing else, to judge latency.
JUDGED_MEBIBYTES = 1024
# How many requests must be left when those are left out that met a time in which a processor was away. If more than one
# in a hundred did, the shorter times that `watch` doesn't note make up what the p99 of the others shows.
JUDGED_SHARE = 0.99
SHARES = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999, "most": 1}
VALUE = 1000
# The sender has a processor for itself, as it would on a machine of its own; all others share the rest.
SENDER, *OTHERS = sorted(os.sched_getaffinity(0))
ELSEWHERE = OTHERS or [SENDER]


class Resident(threading.Thread):
    """The most memory that a process has resident from now on."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node = node
        self.first = self.most = node.resident_bytes()
        self.is_over = False
        self.start()

    def run(self):
        while not self.is_over:
            self.most = max(self.most, self.node.resident_bytes())
            lasts(0.02)

    def stop(self):
        self.is_over = True
        self.join()
        return (self.most - self.first) / 2**20


@pytest.fixture
def apart():
    """This process leaves the sender its processor, too."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, ELSEWHERE)
    yield
    os.sched_setaffinity(0, before)


class Clients:
    """10,000 reads a second, and beside them a few reads and writes whose latency counts.

    Those few go before everyone else on their processor, which the joining node uses, too, and the crowd goes last: on
    machines of their own they wouldn't wait for each other to be done computing, which takes a millisecond even for a
    node that is merely more urgent. So the crowd falls behind now and then, and makes up for it; over two connections
    that is no burst for which the others would wait."""

    def __init__(self, host, node, keys):
        self.host, self.keys, self.node = host, keys, node

    def start(self):
        self.watches = [watch(processor) for processor in {SENDER, ELSEWHERE[0]}]
        command = [BINARY, "bench", "--url", self.node.url, "-w", "get", "-k", self.keys, "-l", 2, "--rate", 10_000,
                   "-d", "3600s", "--json"]
        self.crowd = self.host.popen(command, stdout=subprocess.PIPE, text=True,
                                     preexec_fn=confined(*ELSEWHERE, is_last=True))
        begin = confined(*ELSEWHERE, before=15)
        # What they write is small: the log grows by it, too.
        self.probes = {kind: probe(self.host, self.node.address, workload, 200, self.keys, begin)
                       for kind, workload in (("reads", "get"), ("writes", "put"))}
        self.began = time.monotonic()
        return self

    def stop(self):
        """What the probes found, what of it counts, and what share of the time a processor was away."""
        seconds = time.monotonic() - self.began
        # Only since all of them are there: what starts takes the processor for itself.
        samples = {kind: [sample for sample in process.stop() if sample[0] > self.began]
                   for kind, process in self.probes.items()}
        absences = [process.stop() for process in self.watches]
        self.crowd.send_signal(signal.SIGINT)
        report = json.loads(self.crowd.communicate(timeout=30)[0].splitlines()[-1])
        assert report["unanswered"] == report["brokenConnections"] == 0, report
        away = max(sum(end - start for start, end in spans) for spans in absences) / seconds
        return Found(samples, {kind: undisturbed(some, *absences) for kind, some in samples.items()}, away)


@dataclass
class Found:
    samples: dict
    undisturbed: dict
    away: float

    def __add__(self, other):
        samples, undisturbed = ({kind: some[kind] + more[kind] for kind in some} for some, more in
                                ((self.samples, other.samples), (self.undisturbed, other.undisturbed)))
        return Found(samples, undisturbed, max(self.away, other.away))

    def share(self, kind):
        """How many of the samples count."""
        return len(self.undisturbed[kind]) / len(self.samples[kind])

    def times(self, kind, name):
        """A percentile in milliseconds: of all samples, and of those that count."""
        return [1000 * percentile(SHARES[name], values)
                for values in ([seconds for _, seconds in self.samples[kind]], self.undisturbed[kind])]


def test_what_met_an_absence_does_not_count():
    samples = [(1.0, 0.5), (1.6, 0.3), (2.05, 0.1), (2.15, 0.1), (2.45, 0.1), (9.0, 0.2)]
    # Away from 2.0 to 2.1, and until 2.2 there is what had to wait; a long one hides behind a short one.
    assert undisturbed(samples, [(2.0, 2.1)], []) == [0.5, 0.3, 0.1, 0.2]
    assert undisturbed(samples, [(2.0, 2.1)], [(1.55, 2.0), (1.9, 1.91)]) == [0.5, 0.2]
    assert undisturbed(samples, [], []) == [seconds for _, seconds in samples]
    assert percentile(0.5, [3, 1, 2, 4]) == 2 and percentile(0.99, range(1, 101)) == 99 and percentile(1, [5]) == 5


def fill(client, node):
    """Gives a node its data; how many keys that is."""
    keys = MEBIBYTES * 2**20 // (VALUE + 56)
    filled = client.run([BINARY, "bench", "--url", node.url, "-w", "put", "--distribution", "sequential", "-k", keys,
                         "-m", VALUE, "-r", keys, "-l", 8, "-p", 64], seconds=60 + MEBIBYTES // 20)
    assert filled.returncode == 0, filled.stderr
    return keys


@pytest.mark.alone
@pytest.mark.timeout(180 + MEBIBYTES // 5)
def test_a_joiner_costs_its_sender_no_memory_and_its_clients_little_time(cluster, apart, record_property, subtests):
    a, b, client = cluster.network.hosts
    for host, processors in ((a, [SENDER]), (b, ELSEWHERE), (client, ELSEWHERE)):
        host.receives_on(*processors)
    memory = f"{MEBIBYTES * 3 // 2 + 256}MiB"
    first, = cluster.start([a], memory=memory, confine=confined(SENDER))
    keys = fill(client, first)
    checked = Load(cluster, client, rate=20, clients=2).start()
    # At rest is before and after the join: one of them alone is as much chance as what they are compared with. And a
    # write waits for one more node from the middle of the join on, which isn't what the join costs.
    clients = Clients(client, first, keys).start()
    lasts(max(2, MEBIBYTES / 200))
    before = clients.stop()
    clients.start()
    resident = Resident(first)
    began = time.monotonic()
    second, = cluster.start([b], memory=memory, is_ready=False, confine=confined(*ELSEWHERE, before=10))
    # The joiner is asked, not the one whose clients wait; and it answers from what it knows.
    until(lambda: second.call("GET", "/readyz").status == 200, "everything is there twice", 60 + MEBIBYTES // 10, 0.2)
    seconds = time.monotonic() - began
    beside = clients.stop()
    grown = resident.stop()
    clients.start()
    lasts(max(2, MEBIBYTES / 200))
    after = clients.stop()
    rest = before + after
    checked.stop()
    assert checked.failures == [] and checked.lost([first, second]) == []
    record_property("mebibytes_grown", grown)
    judge(subtests, rest, beside, grown, f"{cluster.io}: {MEBIBYTES} MiB joined in {seconds:.1f} s")


def judge(subtests, rest, beside, grown, what):
    """Prints what clients met at rest and beside something else, and the mebibytes by which the sender grew then."""
    print(f"{what}, the sender grew by {grown:.1f} MiB")
    print(f"a processor was away for at most {rest.away:.2%} of the time at rest, {beside.away:.2%} beside it")
    ratios = {}
    for kind in rest.samples:
        for place, which in enumerate(("all", "undisturbed")):
            times = ", ".join(f"{name} {rest.times(kind, name)[place]:.2f} -> {beside.times(kind, name)[place]:.2f}"
                              for name in SHARES)
            ratios[kind] = beside.times(kind, "p99")[place] / rest.times(kind, "p99")[place]
            print(f"{kind}, {which}, ms: {times}; p99 {ratios[kind]:.2f}x")
        print(f"{kind} undisturbed: {rest.share(kind):.1%} at rest, {beside.share(kind):.1%} beside it")
    assert grown <= 64
    with subtests.test("latency"):
        if MEBIBYTES < JUDGED_MEBIBYTES:
            pytest.skip(f"too little data to judge latency: make joins MIB={JUDGED_MEBIBYTES}")
        least = min(found.share(kind) for found in (rest, beside) for kind in rest.samples)
        if least < JUDGED_SHARE:
            pytest.skip(f"the machine is too busy to judge latency: only {least:.1%} of the requests were undisturbed")
        assert all(ratio <= 2 for ratio in ratios.values()), ratios


@pytest.mark.alone
@pytest.mark.timeout(180 + MEBIBYTES // 5)
def test_a_snapshot_costs_its_node_no_memory_and_its_clients_little_time(cluster, apart, subtests):
    a, b, client = cluster.network.hosts
    for host, processors in ((a, [SENDER]), (b, ELSEWHERE), (client, ELSEWHERE)):
        host.receives_on(*processors)
    node, = cluster.start([a], memory=f"{MEBIBYTES * 3 // 2 + 256}MiB", confine=confined(SENDER))
    keys = fill(client, node)
    clients = Clients(client, node, keys).start()
    lasts(max(2, MEBIBYTES / 200))
    before = clients.stop()
    clients.start()
    resident = Resident(node)
    began = time.monotonic()
    with open("/dev/null", "wb") as nowhere:
        reader = b.popen([BINARY, "snapshot", "-", "--node", "%s:%d" % node.address], stdout=nowhere,
                         preexec_fn=confined(*ELSEWHERE, before=10))
        assert reader.wait(60 + MEBIBYTES // 10) == 0
    seconds = time.monotonic() - began
    beside = clients.stop()
    grown = resident.stop()
    clients.start()
    lasts(max(2, MEBIBYTES / 200))
    rest = before + clients.stop()
    judge(subtests, rest, beside, grown, f"{cluster.io}: a snapshot of {MEBIBYTES} MiB in {seconds:.1f} s")


def test_a_joiner_asks_the_owner_until_it_has_its_copy(cluster):
    a, b, _ = cluster.network.hosts
    slow = {"catchUpRate": 2 << 20}
    first, = cluster.start([a], limits=slow)
    for number in range(600):
        assert first.call("PUT", f"/k{number}", str(number).ljust(10_000)).status == 201
    joiner, = cluster.start([b], limits=slow, is_ready=False)
    seen, relayed = 0, 0

    def is_whole():
        members = cluster.view(first)["members"]
        return len(members) == 2 and all(member["replicas"] == 1024 for member in members)

    while not is_whole():
        for number in range(seen % 7, 600, 7):
            answer = joiner.call("GET", f"/k{number}")
            assert answer.status == 200 and int(answer.body) == number, answer
        seen += 1
        assert joiner.call("PUT", f"/k{seen % 600}", str(seen % 600).ljust(10_000)).status in (200, 503)
        relayed = max(relayed, cluster.metric(joiner, "kvd_relayed_total"))
        assert seen < 1000
    print(f"{cluster.io}: {seen} rounds of reads while it joined, {relayed:.0f} requests sent on")
    assert seen > 3 and relayed > 100
    before = cluster.metric(joiner, "kvd_relayed_total")
    for number in range(600):
        assert int(joiner.call("GET", f"/k{number}").body) == number
    assert cluster.metric(joiner, "kvd_relayed_total") == before


@pytest.mark.alone
def test_on_a_slow_network_writes_do_not_wait_behind_the_copy(cluster):
    """16 MiB take 7 s at 20 Mbit/s. What is under way of them at a time is what arrives within some milliseconds."""
    a, b, client = cluster.network.hosts
    first, = cluster.start([a])
    for number in range(1600):
        assert first.call("PUT", f"/k{number}", bytes(10_000)).status == 201
    cluster.network.slow(b, "20mbit")
    second, = cluster.start([b], is_ready=False)
    load = Load(cluster, client, rate=200, clients=16).start()

    def copies():
        members = cluster.view(first)["members"]
        return min((member["replicas"] for member in members), default=0) if len(members) == 2 else 0

    until(lambda: copies() > 256, "a quarter is there twice", 30)
    began = time.monotonic()
    until(lambda: copies() == 1024, "everything is there twice", 60, 0.1)
    ended = time.monotonic()
    load.stop()
    print(f"{cluster.io}: three quarters of 16 MiB in {ended - began:.1f} s; meanwhile: {load.summary(began, ended)}")
    assert ended - began > 2, "the network wasn't slow"
    assert load.percentile(0.5, began, ended) < 100 and load.percentile(0.9, began, ended) < 400
    cluster.network.slow(b)
    assert load.failures == [] and load.lost([first, second]) == []
