"""The steps of a soak run. A phase is a function of a `Run`; `PHASES` at the end has their order."""

import os
import signal
import subprocess
import time
from array import array
from contextlib import contextmanager
from functools import partial

import bulk
import checker
from actors import Appender, Churner, Incrementer, JobSender, KeyWriter, Transferrer, paused
from crashes import check_older_data, crash_all, crash_majority
from dataset import partition_of
from figures import mebibytes
from fleet import CONNECTION_ERRORS, Client, process_memory
from followers import LogFollower, Mirror, Worker
from full_cache import full_cache
from http1 import request
from partial_faults import FAULTS, LARGE_VALUE_BYTES, RECOVERY_SECONDS, Roles, isolated_leader, slow_links
from writers import Writers

# Of five nodes each holds three fifths of the partitions, but large values and the atomic map aren't spread evenly.
MOST_KEPT_AFTER_SCALE_OUT = 0.85
# The large maps are mirrored for the keys with this prefix: a thousandth, among them a value of some MiB.
MIRRORED_PREFIX = "700"


def background_actors(run, suffix):
    """Writers and followers of maps and logs whose names end in `suffix`."""
    fleet = run.fleet
    writer = KeyWriter(fleet, f"keys{suffix}", run.seed)
    sender = JobSender(fleet, f"jobs{suffix}")
    logs = [Appender(fleet, f"events{suffix}"), Appender(fleet, f"lines{suffix}", batch=2 + run.keys // 500_000)]
    return [
        writer, sender, *logs, Incrementer(fleet, f"counters{suffix}"), Transferrer(fleet, f"accounts{suffix}"),
        *(Worker(fleet, f"worker{number}{suffix}", sender) for number in (1, 2)),
        *(Mirror(fleet, f"mirror{number}{suffix}", writer.name, writer.expected) for number in (1, 2, 3)),
        *(LogFollower(fleet, f"follower-{log.name}", log) for log in logs),
    ]


def dataset_mirrors(run, suffix):
    return [Mirror(run.fleet, f"mirror-{dataset.name}{suffix}", dataset.name,
                   lambda dataset=dataset: dataset.with_prefix(MIRRORED_PREFIX), MIRRORED_PREFIX, dataset.is_atomic)
            for dataset in (run.default, run.atomic)]


def start(run):
    run.fleet.found(3)
    with Client(run.fleet) as client:
        client.expect("PUT", f"/v1/maps/{run.atomic.name}", b'{"mode":"atomic"}')
    for node in run.fleet.nodes:
        run.fleet.wait(lambda: (page := run.fleet.json(node, f"/v1/maps/{run.atomic.name}"))
                       and page["settings"]["mode"] == "atomic", f"{node.label} to know the atomic map")
    run.note(f"--memory is {mebibytes(run.fleet.metrics(run.fleet.nodes[0])['kvd_memory_limit_bytes'])} by default")
    run.start_actors(background_actors(run, "") + dataset_mirrors(run, ""))


def load(run):
    # The short-lived keys come first, so that they expire while the others are written.
    for dataset in reversed(run.datasets):
        began = time.monotonic()
        bulk.load(run.fleet, dataset)
        run.note(f"{dataset.name}: {dataset.count:,} keys, {dataset.count / (time.monotonic() - began):,.0f} a second")


def rewrite(run):
    """Rewrites each page of a listing as it arrives. The listing also checks what was loaded."""
    owners = [partition["owner"] for partition in run.fleet.ring()]
    run.expect("the default map has what was loaded", checker.Scan(run.fleet, run.default).run(
        owners, lambda client, indices: client.update(run.default, indices)))


def rewrite_atomic(run):
    """Empties the atomic map and refills it in the order of its listing, so that the keys are inserted anew."""
    dataset, order = run.atomic, array("I")
    owners = [partition["owner"] for partition in run.fleet.ring()]
    run.expect("the atomic map has what was loaded",
               checker.Scan(run.fleet, dataset).run(owners, lambda _, indices: order.extend(indices)))
    dataset.advance(order)
    following = dataset.generations
    with bulk.BulkClient(run.fleet) as client:
        def write_all():
            for first in range(0, len(order), bulk.BATCH):
                client.write(dataset, order[first:first + bulk.BATCH])

        dataset.clear()
        write_all()
        dataset.generations = following
        write_all()
    run.expect("sorted pages of the atomic map", checker.check_sorted_pages(run.fleet, dataset, ("00", "37", "99")))
    run.start_actors([Churner(run.fleet, run.default), Churner(run.fleet, run.atomic)])


def join(run):
    """Scales from three nodes to five."""
    run.before_join = {node: run.fleet.metrics(node) for node in run.fleet.nodes}
    run.fleet.start()
    run.fleet.start()
    run.fleet.wait_balanced()


def free_memory(run):
    def differences():
        now = {node: run.fleet.metrics(node) for node in run.before_join}
        return [f"{node.label}: {name} is {now[node][name]:,.0f}, and was {before[name]:,.0f}"
                for node, before in run.before_join.items() for name in ("kvd_keys", "kvd_memory_used_bytes")
                if now[node][name] > MOST_KEPT_AFTER_SCALE_OUT * before[name]]

    run.expect("the old nodes free memory", checker.eventually(run.fleet, differences, run.patience))
    for node, before in run.before_join.items():
        used = run.fleet.metrics(node)["kvd_memory_used_bytes"]
        run.note(f"{node.label} uses {mebibytes(used)}, before {mebibytes(before['kvd_memory_used_bytes'])}; "
                 f"{mebibytes(node.resident_bytes())} resident")


def scale_in(run):
    for node in run.random.sample(run.fleet.nodes, 2):
        run.note(f"stopping {node.label}")
        run.fleet.stop(node)
    run.fleet.wait_balanced()


def kill(run):
    """Kills the leader or the owner of the atomic map, and replaces it once the others have taken over."""
    fleet = run.fleet
    role, name = run.random.choice([
        ("leader", fleet.json(fleet.nodes[0], "/")["leader"]),
        ("owner of the atomic map", fleet.ring()[partition_of(run.atomic.name, b"", is_atomic=True)]["owner"])])
    victim = fleet.named(name)
    run.note(f"killing {victim.label}, the {role}")
    fleet.kill(victim)
    fleet.wait(lambda: all(each["state"] == "active" and each["owner"] != name for each in fleet.ring()), "a failover")
    run.wait_for_writers()
    fleet.start(victim.host)
    fleet.wait_balanced()


def pause(run):
    """Stops two of the three nodes for longer than a lease, and then one for longer than a failover takes."""
    for count, seconds in ((2, 0.8), (2, 0.8), (1, 3)):
        victims = run.random.sample(run.fleet.nodes, count)
        run.note(f"pausing {' and '.join(node.label for node in victims)} for {seconds} s")
        for node in victims:
            node.send_signal(signal.SIGSTOP)
        run.fleet.pause(seconds)
        for node in victims:
            node.send_signal(signal.SIGCONT)
        run.wait_for_writers()
    run.fleet.wait_balanced()


def cut(run):
    """Cuts a node off from the others, but not from its clients, until it has ended their streams."""
    fleet = run.fleet
    victim = run.random.choice(fleet.nodes)
    run.note(f"cutting {victim.label} off")
    with fleet.http(victim, timeout=60) as watcher:
        watcher.send(request("GET", "/v1/watch?map=idle"))
        events = watcher.stream()
        assert events.readline() == b"event: mark\n"
        fleet.network.split([victim.host], [node.host for node in fleet.nodes if node is not victim])
        events.read()
    fleet.network.heal()
    run.wait_for_writers()
    fleet.wait_balanced()


@contextmanager
def checked_writes(run):
    """Yields the roles of the nodes, and writers that use each of them. Afterwards all nodes must serve again, with
    every write that was acknowledged."""
    fleet = run.fleet
    leader = fleet.named(fleet.json(fleet.nodes[0], "/")["leader"])
    roles = Roles.of(run.random.sample(fleet.nodes, len(fleet.nodes)), leader)
    with Writers(fleet.client_host, roles) as writers:
        yield roles, writers
    began = time.monotonic()
    fleet.wait_balanced()
    run.note(f"all nodes were back after {time.monotonic() - began:.1f} s")
    run.expect(f"{len(writers.acknowledged()):,} acknowledged writes",
               [f"lost {key}" for key in writers.lost(roles.other)])
    # They aren't part of the model.
    writers.delete_keys(roles.other)


def expect_recovery(run, writers, count):
    """From now on `count` nodes must serve, and writes through ready nodes may fail only briefly."""
    def differences():
        serving = len(writers.serving(began))
        return [] if serving == count else [f"{serving} nodes serve: {writers.summary(began)}"]

    began = time.monotonic()
    run.fleet.pause(2 * RECOVERY_SECONDS)
    run.expect(f"{count} nodes serve", checker.eventually(run.fleet, differences, run.patience))
    writers.wait_for_results()
    outage = writers.outage(began)
    run.expect(f"writes through ready nodes succeed after {outage:.1f} s",
               [] if outage < RECOVERY_SECONDS else [f"the limit is {RECOVERY_SECONDS} s: {writers.summary(began)}"])


def partial_fault(prefix, run):
    """Injects one of the faults whose names have this prefix."""
    name = run.random.choice([name for name in FAULTS if name.startswith(prefix)])
    with checked_writes(run) as (roles, writers), FAULTS[name](roles) as suspects:
        run.note(f"{name}: {' and '.join(node.label for node in suspects)}")
        expect_recovery(run, writers, 2)


def large_value(run):
    """Writes a value that takes longer than a link's timeout to replicate."""
    fleet = run.fleet
    with checked_writes(run) as (roles, writers), slow_links(roles):
        owner = fleet.named(fleet.json(roles.leader, "/v1/ring?key=large")["owner"])
        try:
            with fleet.http(owner, timeout=70) as connection:
                status = connection.call("PUT", "/large?timeout=60s", os.urandom(LARGE_VALUE_BYTES)).status
        except CONNECTION_ERRORS as error:
            status = repr(error)
        run.expect("a large value is written at 100 Mbit/s", [] if status == 201 else [f"the result is {status}"])
        expect_recovery(run, writers, 3)
    with Client(fleet) as client:
        client.expect("DELETE", "/large", statuses=(204, 404))


def isolate_leader(run):
    """The leader loses one link after the other, and is then replaced, so that writes that only it has are lost."""
    with checked_writes(run) as (roles, writers):
        run.note(f"cutting {roles.leader.label} off from {roles.follower.label}, and later from {roles.other.label}")
        with isolated_leader(roles):
            began = time.monotonic()
            expect_recovery(run, writers, 2)
            run.fleet.kill(roles.leader)
        run.expect("the isolated leader acknowledges nothing",
                   [f"acknowledged {write.key}" for write in writers.acknowledged(began, roles.leader)])
        run.fleet.start(roles.leader.host)


def rolling_restart(run):
    """As an orchestrator does it: /readyz of the new process alone decides when the next node stops."""
    for node in run.random.sample(run.fleet.nodes, len(run.fleet.nodes)):
        began = time.monotonic()
        run.fleet.stop(node)
        stopped = time.monotonic()
        run.fleet.wait_ready(run.fleet.start(node.host))
        run.note(f"{node.label} left in {stopped - began:.1f} s; its successor was ready in "
                 f"{time.monotonic() - stopped:.1f} s")
    run.fleet.wait_balanced()


def start_again(run, hosts):
    """Starts nodes on the hosts of a cluster that is down, in any order. Returns `restored` of /v1/lost."""
    began = time.monotonic()
    for host in run.random.sample(hosts, len(hosts)):
        run.fleet.start(host)
        run.fleet.pause(run.random.random())
    run.fleet.wait_balanced()
    run.note(f"the data was back after {time.monotonic() - began:.1f} s")
    return run.fleet.json(run.fleet.nodes[0], "/v1/lost")["restored"]


def full_stop(run):
    """Stops all nodes at once. The actors keep retrying, and must go on as if nothing had happened."""
    hosts, began = [node.host for node in run.fleet.nodes], time.monotonic()
    run.fleet.stop(*run.fleet.nodes)
    run.note(f"all nodes had stopped after {time.monotonic() - began:.1f} s")
    restored = start_again(run, hosts)
    run.expect("the final snapshot is restored", [] if restored["final"] and restored["complete"] else [str(restored)])


def command(run, *arguments):
    """Runs a command of kvd on the clients' host."""
    log, peak = run.folder / f"{arguments[0]}.log", 0
    with log.open("w") as output:
        process = run.fleet.client_host.popen([run.fleet.binary, *arguments], stdin=subprocess.DEVNULL, stdout=output,
                                              stderr=subprocess.STDOUT)
    while process.poll() is None:
        peak = max(peak, process_memory(process.pid))
        run.fleet.pause(0.05)
    text = log.read_text().strip()[-1000:]
    assert process.returncode == 0, f"kvd {arguments[0]} exited with code {process.returncode}: {text}"
    run.note(f"kvd {arguments[0]} (peak {mebibytes(peak)}): {text}")


def expire(run):
    """From here on the model has none of the short-lived keys."""
    run.fleet.wait(lambda: time.time() > run.short_lived.last_expiry(), "the short-lived keys to expire")
    run.short_lived.clear()


def progress(run):
    with paused(run.actors):
        return ({actor: actor.done for actor in run.actors if actor.is_writer}
                | {dataset: dataset.generations[:] for dataset in run.datasets})


def snapshot(run):
    """The writers keep running, so the snapshot has a state between those before and after it."""
    expire(run)
    before = progress(run)
    command(run, "snapshot", run.snapshot, "--node", run.fleet.next_node().url)
    run.snapshot_bounds = {each: (before[each], after) for each, after in progress(run).items()}
    run.totals["snapshot bytes"] = run.snapshot.stat().st_size


def check_everything(run, bounds):
    appends = [moment for actor in run.stop_actors() if isinstance(actor, Appender) for moment in actor.append_times]
    run.checked_appends, total = len(appends), 0
    for dataset in run.datasets:
        differences, records = checker.check_copies(run.fleet, dataset, bounds.get(dataset))
        differences += checker.check_lookups(run.fleet, dataset, run.seed, bounds.get(dataset))
        total += records
        run.expect(f"every copy of {dataset.name} ({records:,} records)", differences)
    run.totals["records compared"] += total
    run.expect("the nodes store nothing else", checker.eventually(
        run.fleet, lambda: checker.check_key_count(run.fleet, total, run.retired, appends, run.interrupted_appends),
        run.patience))
    run.expect("no lost writes are reported", checker.check_nothing_lost(run.fleet))


def check(run):
    check_everything(run, {})


def new_cluster(run):
    run.fleet.kill(*run.fleet.nodes)
    run.fleet.erase_data()
    run.fleet.options = ["--snapshot-every", f"{5 + run.keys // 250_000}s"]
    run.fleet.found(4)
    run.start_actors(background_actors(run, "-2"))


def restore(run):
    command(run, "restore", run.snapshot, "--to", run.fleet.next_node().url)


def full_crash(run):
    """Kills all nodes under load. Whatever was confirmed before the newest snapshot began must come back."""
    def newest_snapshot():
        return max(fleet.metrics(node).get("kvd_snapshot_timestamp_seconds", 0) for node in fleet.nodes)

    fleet, hosts = run.fleet, [node.host for node in run.fleet.nodes]
    run.start_actors(background_actors(run, "-3"))
    run.wait_for_writers()
    before, since = progress(run), time.time()
    run.start_actors([Churner(fleet, run.default), Churner(fleet, run.atomic)])
    fleet.wait(lambda: newest_snapshot() > since + 1, "a periodic snapshot")
    run.wait_for_writers()
    saved = newest_snapshot()
    fleet.kill(*fleet.nodes)
    # The previous phase used the same cluster, so the journals have the results of its appends too.
    run.interrupted_appends = run.checked_appends
    for actor in run.abandon_actors():
        # The step that was under way may count.
        if actor in before:
            run.snapshot_bounds[actor] = (before[actor], actor.done + 1)
        if isinstance(actor, Appender):
            run.interrupted_appends += actor.done + 1
    for dataset in run.datasets:
        run.snapshot_bounds[dataset] = (run.snapshot_bounds[dataset][0], dataset.generations[:])
    # Retries through the outage: none of these writes may land before the data is back.
    run.start_actors(background_actors(run, "-4"))
    fleet.options = []
    restored = start_again(run, hosts)
    is_right = not restored["final"] and restored["complete"] and restored["time"] >= 1000 * saved
    run.expect("the newest snapshot is restored, and reported", [] if is_right else [f"{restored}, saved {saved}"])


def check_restored(run):
    check_everything(run, run.snapshot_bounds)
    writers = [actor for actor in run.retired if actor in run.snapshot_bounds]
    run.expect("restored counters, accounts, keys and logs",
               checker.check_actors(run.fleet, writers, run.snapshot_bounds))


# (name, function, whether `Run.checkpoint` follows it)
PHASES = [
    ("start", start, False),
    ("load", load, True),
    ("rewrite", rewrite, False),
    ("rewrite atomic", rewrite_atomic, True),
    ("join 3 -> 5", join, False),
    ("free memory", free_memory, True),
    ("leave 5 -> 3", scale_in, True),
    ("kill -9", kill, True),
    ("pause", pause, True),
    ("cut", cut, True),
    ("TCP blocked", partial(partial_fault, "tcp-blocked"), True),
    ("MTU black hole", partial(partial_fault, "mtu-black-hole"), True),
    ("one link cut", partial(partial_fault, "cut-between"), True),
    ("stuck core", partial(partial_fault, "stuck-core-0"), True),
    ("slow links", large_value, True),
    ("isolated leader", isolate_leader, True),
    ("rolling restart", rolling_restart, True),
    ("full stop", full_stop, True),
    ("snapshot", snapshot, False),
    ("check", check, False),
    ("new cluster of 4", new_cluster, False),
    ("restore", restore, False),
    ("check restored", check_restored, False),
    ("full crash", full_crash, False),
    ("check after crash", check_restored, False),
    ("crash of a majority", crash_majority, False),
    ("crash of all", crash_all, False),
    ("check older data", check_older_data, False),
    ("full cache", full_cache, False),
]
