"""One machine or link fails partly, in a cluster of three nodes. Those of `roles` have the default timeouts."""

import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from http1 import Closed, Connection
from namespaces import NotPermitted
from node import BINARY, lasts, until
from partial_faults import (BEYOND_EVICTION_SECONDS, FAULTS, LARGE_VALUE_BYTES, RECOVERY_SECONDS, Roles, cut_link,
                            cut_off, isolated_leader, lossy_follower, slow_follower, slow_links)
from timing import within
from writers import Write, Writers, probe

# The last host is the client's.
HOSTS = 4
QUICK = ("tcp-blocked-at-follower",)
# For a node that has failed for the first time to serve again, including its back-off.
RETURN_SECONDS = 20


@pytest.fixture
def client(network):
    return network.hosts[3]


@pytest.fixture
def roles(cluster, request):
    cluster.cores = 2
    # The default of Linux. When a link suddenly becomes slow, BBR keeps its old rate for over a second and holds the
    # interface's queue full, so that the kernel drops all other packets of the host. That is a cut, not a slow link.
    cluster.network.set_congestion_control("cubic")
    copies = getattr(request, "param", 3)
    options = () if copies == 3 else ("--replicas", str(copies))
    if "stuck" in request.node.name:
        options += ("--threads", "all")  # or the second thread would sleep anyway
    nodes = cluster.start(cluster.network.hosts[:3], "--expect", "3", *options, memory="512MiB")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes, copies=copies)
    until(lambda: all(member["voter"] for member in cluster.view(nodes[0])["members"]), "all nodes vote", 20)
    yield Roles.of(nodes, cluster.goose(nodes))
    # Shown if the test has failed.
    for node in nodes:
        print(f"--- {name_of(node)}", *node.lines[-30:], sep="\n")


@pytest.fixture
def writers(client, roles):
    with Writers(client, roles) as writers:
        until(lambda: all(writers.acknowledged(node=node) for node in roles), "writes through all nodes")
        yield writers


def name_of(node):
    return node.events_named("starting")[0]["name"]


@contextmanager
def injected(fault, roles):
    with ExitStack() as stack:
        try:
            suspects = stack.enter_context(fault(roles))
        except NotPermitted as error:
            pytest.skip(f"this machine refuses the fault ({error})")
        yield suspects


def until_serving(writers, count, since, seconds=20):
    """Waits until exactly so many nodes are ready and acknowledge all writes, and returns them."""
    try:
        return until(lambda: len(serving := writers.serving(since)) == count and serving,
                     f"exactly {count} nodes serve", seconds, every=0.1)
    except AssertionError as error:
        raise AssertionError(f"{error}: {writers.summary(since)}") from None


def check_recovery(writers, began, count=2):
    """So many nodes serve in time, and keep serving. Returns them."""
    until_serving(writers, count, began)
    # The fault outlasts the bound, so that a node that returns too early is noticed.
    lasts(max(0, began + RECOVERY_SECONDS + 3 - time.monotonic()))
    serving = until_serving(writers, count, began)
    writers.wait_for_results()
    outage = writers.outage(began)
    assert within(outage, RECOVERY_SECONDS), f"an outage of {outage:.1f} s: {writers.summary(began)}"
    return serving


def check_reports(cluster, client, node, victim):
    """A node that serves reports exactly the victim as down."""
    expected = {name_of(each): "down" if each is victim else "active" for each in cluster.nodes.values()}
    assert {member["name"]: member["state"] for member in cluster.view(node)["members"]} == expected
    listing = client.run([BINARY, "ls", "--once", "--node", node.url]).stdout
    rows = [row for row in map(str.split, listing.splitlines()) if row and row[0] in expected]
    assert {row[0]: row[6].rstrip(",") for row in rows} == expected, listing
    assert node.call("GET", "/health").json()["status"] == "degraded"
    assert probe(client, node, "/readyz") - {None} == {200}


@pytest.mark.timeout(180)
@pytest.mark.parametrize("fault", [pytest.param(name, marks=() if name in QUICK else pytest.mark.extended)
                                   for name in FAULTS])
def test_one_node_is_out_of_service_until_the_fault_ends(cluster, client, roles, writers, fault):
    with injected(FAULTS[fault], roles) as suspects:
        serving = check_recovery(writers, time.monotonic())
        victim, = (node for node in roles if node not in serving)
        assert victim in suspects
        until(lambda: probe(client, victim, "/readyz") - {None} == {503}, "all cores that respond are unready")
        if not fault.startswith("stuck"):
            # A restart would not help, and might destroy the last copy of a write.
            assert probe(client, victim, "/livez") - {None} == {200}
        for node in serving:
            check_reports(cluster, client, node, victim)
    ended = time.monotonic()
    until(lambda: cluster.is_balanced(list(roles)) and victim.is_ready(), "the node returns", 60, every=0.2)
    assert within(time.monotonic() - ended, RETURN_SECONDS)
    until_serving(writers, 3, ended)
    assert writers.lost(victim) == []


@pytest.mark.extended
@pytest.mark.timeout(180)
@pytest.mark.parametrize("fault", [lossy_follower, slow_follower])
def test_a_node_whose_link_barely_works_is_taken_out_of_service(cluster, roles, writers, fault):
    with injected(fault, roles):
        assert until_serving(writers, 2, time.monotonic(), seconds=30) == roles.without(roles.follower)
    until(lambda: cluster.is_balanced(list(roles)) and roles.follower.is_ready(), "the node returns", 60, every=0.2)
    assert writers.lost(roles.follower) == []


@contextmanager
def large_writes(client, node, *options):
    load = client.popen([BINARY, "bench", "--url", node.url, "-w", "put", "-k", 100, "-m", "500k", "-l", 100,
                         "-d", "100s", *options], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        load.kill()
        load.wait()


@pytest.mark.extended
@pytest.mark.timeout(180)
def test_a_node_that_is_far_slower_than_the_load_and_the_others_is_taken_out_of_service(client, roles, writers):
    roles.follower.host.network.slow(roles.follower.host, "20mbit")
    with injected(partial(slow_follower, rate="20mbit"), roles), large_writes(client, roles.other, "--rate", 20):
        assert until_serving(writers, 2, time.monotonic(), seconds=15) == roles.without(roles.follower)
    assert writers.lost(roles.leader) == []


@pytest.mark.extended
@pytest.mark.timeout(180)
def test_overload_of_equally_slow_links_causes_no_failover(client, roles):
    with injected(partial(slow_links, rate="10mbit"), roles), large_writes(client, roles.leader):
        lasts(3 * RECOVERY_SECONDS)
    assert [node.events_named("member taken out of service") for node in roles] == [[], [], []]


@pytest.mark.extended
@pytest.mark.timeout(180)
def test_two_slow_nodes_of_three_are_not_taken_out_of_service_in_turn(roles, writers):
    with injected(slow_follower, roles), injected(slow_follower, Roles(roles.leader, roles.other, roles.follower)):
        lasts(60)
    # The leader may blame each node once before it has seen all three links under load.
    assert sum(len(node.events_named("member taken out of service")) for node in roles) <= 3
    assert writers.lost(roles.leader) == []


@pytest.mark.extended
@pytest.mark.parametrize("fault, metric", [("cut-between-followers", "kvd_cluster_failed_links"),
                                           ("stuck-core-1-of-follower", "kvd_stalled_cores")])
def test_a_metric_shows_the_fault_while_it_lasts(cluster, client, roles, fault, metric):
    def is_reported(node):
        # Half of all connections reach the stuck core. The short timeout leaves time for dozens of attempts.
        with suppress(Closed, OSError), client.inside(lambda: Connection(node.address, timeout=0.5)) as connection:
            return re.search(rf"^{metric} [1-9]", connection.call("GET", "/metrics").body.decode(), re.MULTILINE)

    def is_zero():
        return all(cluster.metric(node, metric) == 0 for node in roles)

    until(is_zero, "no node reports a fault")
    with injected(FAULTS[fault], roles):
        until(lambda: any(map(is_reported, roles)), "a node reports the fault", 30, every=0.1)
    until(is_zero, "no node reports the fault any more", 30, every=0.1)


def bytes_sent(node):
    line, = (line for line in Path(f"/proc/{node.process.pid}/net/dev").read_text().splitlines() if "eth0:" in line)
    return int(line.partition(":")[2].split()[8])


# It judges time: with a tenth of a processor, copying the value takes a node longer than its lease lasts.
@pytest.mark.alone
@pytest.mark.timeout(240)
@pytest.mark.parametrize("rate", ["100mbit", "20mbit"])
def test_a_large_value_crosses_slow_links_once_and_delays_no_other_write(cluster, roles, writers, rate):
    def links_lost():
        return [cluster.metric(node, "kvd_links_lost_total") for node in roles]

    def ring(key):
        return roles.leader.call("GET", f"/v1/ring?key={key}").json()

    owner, = (node for node in roles if name_of(node) == ring("large")["owner"])
    value = os.urandom(LARGE_VALUE_BYTES)
    with injected(partial(slow_links, rate=rate), roles):
        began, lost_before, sent_before = time.monotonic(), links_lost(), bytes_sent(owner)
        with roles.without(owner)[0].connect(timeout=120) as connection:
            assert connection.call("PUT", "/large?w=all", value).status == 201
            assert bytes_sent(owner) - sent_before < 2.5 * LARGE_VALUE_BYTES, "each replica is sent the value once"
            assert connection.call("GET", "/large?read=linearizable").body == value
        writers.wait_for_results()
        assert links_lost() == lost_before
        writes = writers.finished(began)
        assert all(write.was_ready for write in writes), "no node is taken out of service"
    # Writes to the same partition follow the value in its log.
    delayed = {ring(write.key)["partition"] for write in writes if not write.is_acknowledged}
    assert delayed <= {ring("large")["partition"]}, str([write for write in writes if not write.is_acknowledged])
    assert [node.call("GET", "/large").body == value for node in roles] == [True] * 3
    assert writers.lost(owner) == []


@pytest.mark.extended
@pytest.mark.timeout(180)
def test_requests_that_queue_on_a_slow_link_are_answered_as_soon_as_they_can_be(roles):
    def call(method, key, query, value=None):
        with roles.follower.connect(timeout=100) as connection:
            return connection.call(method, f"/{key}?{query}", value)

    keys = [key for key in (f"large-{number}" for number in range(40))
            if roles.leader.call("GET", f"/v1/ring?key={key}").json()["owner"] == name_of(roles.leader)][:3]
    value = os.urandom(4 << 20)
    # The node that relays the writes gets its copies up to 10 s after a majority has them.
    roles.follower.host.network.slow(roles.follower.host, "10mbit")
    try:
        with ThreadPoolExecutor(len(keys)) as pool:
            began = time.monotonic()
            assert list(pool.map(lambda key: call("PUT", key, "timeout=80s", value).status, keys)) == [201] * 3
            assert within(time.monotonic() - began, 30)
            assert list(pool.map(lambda key: call("GET", key, "read=linearizable").body == value, keys)) == [True] * 3
    finally:
        roles.follower.host.network.slow(roles.follower.host)


@pytest.mark.extended
@pytest.mark.timeout(180)
def test_a_read_waits_while_the_copy_of_its_value_crosses_a_slow_link(roles):
    key = next(key for key in (f"large-{number}" for number in range(40))
               if roles.leader.call("GET", f"/v1/ring?key={key}").json()["owner"] == name_of(roles.leader))
    value = os.urandom(12 << 20)
    roles.follower.host.network.slow(roles.follower.host, "10mbit")
    try:
        assert roles.leader.call("PUT", f"/{key}", value).status == 201
        with roles.follower.connect(timeout=100) as connection:
            response = connection.call("GET", f"/{key}?read=linearizable")
        assert response.status == 200 and response.body == value
    finally:
        roles.follower.host.network.slow(roles.follower.host)


@pytest.mark.extended
@pytest.mark.timeout(180)
@pytest.mark.parametrize("roles", [1], indirect=True, ids=["one-copy"])
@pytest.mark.parametrize("role", ["leader", pytest.param("follower", marks=pytest.mark.extended)])
def test_without_replicas_both_ends_of_a_cut_link_turn_clients_away(client, roles, writers, role):
    with injected(partial(cut_link, role=role), roles) as ends:
        third, = check_recovery(writers, time.monotonic(), count=1)
        assert third not in ends
        for node in ends:
            assert probe(client, node, "/readyz") - {None} == {503}
            assert probe(client, node, "/livez") - {None} == {200}
    until_serving(writers, 3, time.monotonic())
    assert writers.lost(third) == []


@pytest.mark.extended
@pytest.mark.timeout(180)
def test_a_leader_that_loses_one_link_after_the_other_acknowledges_nothing(cluster, client, roles, writers):
    with injected(isolated_leader, roles):
        began = time.monotonic()
        lasts(RECOVERY_SECONDS)
        assert len(writers.acknowledged(began, roles.leader)) == 0
        assert check_recovery(writers, began) == roles.without(roles.leader)
        assert probe(client, roles.leader, "/readyz") - {None} == {503}
        assert probe(client, roles.leader, "/livez") - {None} == {200}
        cluster.kill(roles.leader)
    assert len(writers.acknowledged(began, roles.leader)) == 0
    assert writers.lost(roles.follower) == []


@pytest.mark.extended
@pytest.mark.timeout(240)
def test_the_last_of_three_nodes_acknowledges_nothing_if_the_others_fell_silent(roles, writers):
    with cut_off(roles, "follower"):
        lasts(BEYOND_EVICTION_SECONDS)
        assert writers.serving(0) == roles.without(roles.follower)
        with cut_off(roles, "other"):
            began = time.monotonic()
            lasts(BEYOND_EVICTION_SECONDS)
            assert len(writers.finished(began, roles.leader)) > 0
            assert len(writers.acknowledged(began)) == 0
    until_serving(writers, 3, time.monotonic(), 90)
    assert writers.lost(roles.leader) == []


def until_out_of_service(roles):
    return until(lambda: [node for node in roles if node.call("GET", "/health").json()["state"] == "down"],
                 "a node is out of service", 20)[0]


@pytest.mark.extended
def test_stopping_nodes_hand_over_to_one_that_is_out_of_service(roles):
    with injected(FAULTS["cut-between-followers"], roles):
        heir = until_out_of_service(roles)
        keys = [f"/key{number}" for number in range(20)]
        assert {roles.leader.call("PUT", key, b"v").status for key in keys} == {201}
        for node in roles.without(heir):
            node.send_signal(signal.SIGTERM)
        assert [node.wait(25) for node in roles.without(heir)] == [0, 0]
    assert {heir.call("GET", key + "?read=linearizable").status for key in keys} == {200}


@pytest.mark.extended
def test_a_node_that_is_needed_for_a_majority_leaves_once_the_silent_one_is_back(cluster, roles):
    assert roles.leader.call("PUT", "/key", b"v").status == 201
    with cut_off(roles, "follower"):
        until(lambda: any(member["state"] == "down" for member in cluster.view(roles.leader)["members"]), "a failover")
        roles.other.send_signal(signal.SIGTERM)
        until(lambda: f"kvd recover --lost {name_of(roles.follower)}" in str(roles.other.lines), "it says why it stays")
        until(lambda: sum(member["voter"] for member in cluster.view(roles.leader)["members"]) == 1, "it yields", 30)
        assert roles.leader.call("PUT", "/key", b"w").status == 200
        assert roles.other.process.poll() is None
    assert roles.other.wait(30) == 0


def start_with_directories(cluster, folder):
    return [cluster.start([host], "--expect", "3", "--data-dir", str(folder / str(number)), is_ready=False)[0]
            for number, host in enumerate(cluster.network.hosts[:3])]


@pytest.fixture
def keepers(cluster, tmp_path):
    """Three nodes with data directories and a key."""
    nodes = start_with_directories(cluster, tmp_path)
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    assert nodes[0].call("PUT", "/key?w=all&sync=true", b"v").status == 201
    return Roles.of(nodes, cluster.goose(nodes))


@pytest.mark.extended
def test_nodes_without_any_tcp_stop_and_two_of_them_restart_without_the_third(cluster, keepers, tmp_path):
    with cut_off(keepers, "follower", only="tcp"):
        with cut_off(keepers, "other", only="tcp"):
            for node in keepers:
                node.send_signal(signal.SIGTERM)
            assert [node.wait(20) for node in keepers] == [0, 0, 0]
        cluster.network.cut(keepers.follower.host, keepers.other.host, only="tcp")
        first, second = (node for node in start_with_directories(cluster, tmp_path)
                         if node.host is not keepers.follower.host)
        until(lambda: first.is_ready() and second.is_ready(), "the other two are ready", 20)
        assert first.call("GET", "/key?read=linearizable").body == b"v"
        assert {first.call("PUT", f"/key{number}", b"v").status for number in range(30)} == {201}


@pytest.mark.extended
def test_a_keeper_without_tcp_does_not_hold_up_the_final_snapshot(keepers):
    roles = keepers
    with injected(FAULTS["tcp-blocked-at-follower"], roles):
        until_out_of_service(roles)
        for node in roles:
            node.send_signal(signal.SIGTERM)
        assert [node.wait(20) for node in roles] == [0, 0, 0]
    assert any("saved the final snapshot" in str(line) for line in roles.leader.lines)


@pytest.mark.extended
def test_a_node_whose_first_core_is_stuck_obeys_sigterm(roles):
    with injected(FAULTS["stuck-core-0-of-follower"], roles):
        roles.follower.send_signal(signal.SIGTERM)
        until(lambda: any("core 0 is not responding" in str(line) for line in roles.follower.lines), "it exits", 20)
    assert roles.follower.wait() == 1


@pytest.mark.extended
def test_a_large_relayed_value_does_not_shut_out_small_writes(roles, writers):
    owner_name = roles.leader.call("GET", "/v1/ring?key=large").json()["owner"]
    relay = next(node for node in roles if name_of(node) != owner_name)
    with injected(slow_links, roles):
        began = time.monotonic()
        with relay.connect(timeout=60) as connection:
            assert connection.call("PUT", "/large", os.urandom(LARGE_VALUE_BYTES)).status == 201
        writers.wait_for_results()
    statuses = [write.status for write in writers.finished(began)]
    assert 201 in statuses and 503 not in statuses


def test_a_silent_member_of_three_remains_a_voter(cluster):
    def members():
        return sorted((member["state"], member["voter"]) for member in cluster.view(leader)["members"])

    nodes = cluster.start(cluster.network.hosts[:3], "--expect", "3", limits={"evictAfter": 1000})
    cluster.until_one()
    cluster.until_in_step(nodes)
    leader = cluster.goose()
    until(lambda: members() == [("active", True)] * 3, "all nodes vote")
    away = next(node for node in nodes if node is not leader)
    before = cluster.status(away)["node"]["id"]
    cluster.network.isolate(away.host)
    until(lambda: members().count(("active", True)) < 3, "the leader notices")
    # Three times `evictAfter`.
    lasts(3)
    assert members() == [("active", True), ("active", True), ("down", True)]
    cluster.network.heal()
    cluster.until_one(nodes)
    assert cluster.status(away)["node"]["id"] == before


def test_the_writers_notice_a_lost_and_a_changed_value(cluster, client):
    node, = cluster.start(cluster.network.hosts[:1])
    with Writers(client, [node]) as writers:
        until(lambda: len(writers.acknowledged()) >= 3, "three writes")
    assert writers.lost(node) == []
    first, second, *_ = (write.key for write in writers.acknowledged())
    assert [node.call("DELETE", f"/{first}").status, node.call("PUT", f"/{second}", "other").status] == [204, 200]
    assert writers.lost(node) == [first, second]


@pytest.mark.parametrize("writes, seconds", [
    ([(11, 13, True, 504), (16, 18, True, None), (17, 17.25, True, 201)], 7.25),
    ([(11, 13, True, 504), (11.25, 11.5, True, 201), (12, 13.5, True, 201)], 3.5),
    ([(9, 11, True, 504), (11, 11.25, True, 201), (19, 19.25, False, 503)], 1.25),
    ([(11, 11.25, False, 503)], float("inf")),
])
def test_an_outage_lasts_until_all_writes_through_ready_nodes_succeed(client, writes, seconds):
    writers = Writers(client, [])
    writers.writes = [Write(None, "key", *fields) for fields in writes]
    assert writers.outage(10) == seconds
