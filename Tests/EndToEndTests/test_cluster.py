"""Five real nodes on a network of their own: they find each other, agree, and go on when some of them can't."""

import secrets
import shutil
import signal
import socket
import statistics
import struct
import time
from pathlib import Path

import pytest

from node import Node, until
from timing import within

HOSTS = 5


@pytest.fixture
def five(cluster):
    nodes = cluster.start()
    cluster.until_one()
    return nodes


@pytest.fixture
def deaf(network):
    """Three hosts that get no beacons."""
    hosts = network.hosts[:3]
    for host in hosts:
        done = host.run(["nft", "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; }; "
                         "add rule ip deaf in udp dport 3099 drop"])
        assert done.returncode == 0, done.stderr
    yield hosts
    for host in hosts:
        host.run(["nft", "delete table ip deaf"])


class TestForming:
    def test_five_nodes_without_flags_become_one_cluster(self, cluster, record_property):
        began = time.monotonic()
        nodes = cluster.start(is_ready=False)
        cluster.until_one(nodes)
        record_property("seconds_to_form", time.monotonic() - began)
        print(f"{cluster.io}: five nodes are one cluster after {time.monotonic() - began:.2f} s")
        view = cluster.view(nodes[0])
        assert sorted(member["name"] for member in view["members"]) == ["n1", "n2", "n3", "n4", "n5"]
        assert sum(member["partitions"] for member in view["members"]) == 1024
        assert sum(member["voter"] for member in view["members"]) == 5

    def test_two_nodes_started_at_the_same_instant_become_one_each_time(self, cluster):
        for _ in range(5):
            nodes = cluster.start(cluster.network.hosts[:2], is_ready=False)
            cluster.until_one(nodes)
            assert not any(node.events_named("another cluster of this name was found") for node in nodes)
            cluster.stop()


    def test_nodes_on_one_address_and_on_one_host_find_each_other(self, cluster):
        a, b, _, _, _ = cluster.network.hosts
        nodes = [
            Node("--name", name, "--http", http, "--peer", peer, io=cluster.io, memory="64MiB", host=host,
                 is_ready=False)
            for name, http, peer, host in [
                ("n1", "0.0.0.0:3000", f"{a.address}:3100", a), ("n2", "0.0.0.0:3000", "0.0.0.0:3100", b),
                ("n3", "0.0.0.0:3001", "0.0.0.0:3101", b)]]
        cluster.nodes = dict(enumerate(nodes))
        cluster.until_one(nodes)

    def test_places_to_join_need_no_beacons(self, cluster, deaf):
        """Where broadcast and multicast don't reach, an address and a range of ports do."""
        a, b, c = deaf
        first, = cluster.start([a])
        others = cluster.start([b, c], "--join", f"{a.address}:3098-3102", is_ready=False)
        cluster.until_one([first, *others])

    def test_names_to_join_are_looked_up_again_and_again(self, cluster, deaf):
        """A name may stand for all nodes, as a headless service's does, and for nothing yet when they start."""
        files = []
        try:
            for host in deaf:
                # Of `ip netns exec`: what lies there takes the place of the file in /etc.
                files.append(Path("/etc/netns", host.namespace, "hosts"))
                files[-1].parent.mkdir(parents=True)
                files[-1].write_text("127.0.0.1 localhost\n")
            nodes = cluster.start(deaf, "--join", "kvd-peers", "--expect", "3", is_ready=False)
            for node in nodes:
                until(lambda: any("kvd-peers" in line for line in node.lines), "a name without an address is told")
                assert cluster.status(node)["node"]["state"] == "seeking"
            for file in files:
                file.write_text("".join(f"{host.address} kvd-peers\n" for host in deaf))
            cluster.until_one(nodes)
            assert all(sum("kvd-peers" in line for line in node.lines) == 1 for node in nodes)
        finally:
            for file in files:
                shutil.rmtree(file.parent, ignore_errors=True)

    def test_a_cluster_waits_for_as_many_nodes_as_it_is_told_to(self, cluster):
        hosts = cluster.network.hosts
        two = cluster.start(hosts[:2], "--expect", "3", is_ready=False)
        # They have met when each counts the other's beacons; a second beyond the time to settle, none has founded.
        until(lambda: all(node.seconds_since_start() > 2 for node in two), "time to settle passes", every=0.1)
        for node in two:
            assert node.call("GET", "/readyz").problem(503)["detail"] == "The node is looking for its cluster."
            assert cluster.status(node)["node"]["state"] == "seeking"
            assert node.call("GET", "/livez").status == 200
        third = cluster.start(hosts[2:3], "--expect", "3", is_ready=False)
        cluster.until_one(two + third)

    def test_a_write_waits_for_the_cluster(self, cluster):
        """A client that is early is not sent away."""
        node, = cluster.start(cluster.network.hosts[:1], is_ready=False)
        assert node.call("PUT", "/early", b"bird").status == 201
        assert node.call("GET", "/early").body == b"bird"


@pytest.mark.both_backends
class TestFailover:
    def test_a_killed_goose_is_replaced(self, cluster, five, record_property):
        times = []
        for _ in range(2):
            goose = cluster.goose()
            began = time.monotonic()
            cluster.kill(goose)
            successor = cluster.goose()
            times.append(time.monotonic() - began)
            assert successor is not goose
        record_property("seconds_to_fail_over", times)
        print(f"{cluster.io}: a new goose after {', '.join(f'{seconds:.2f}' for seconds in times)} s")
        # The aim is 2 s; the bound leaves room for a machine that does other things as well.
        assert within(statistics.mean(times), 5)

    @pytest.mark.extended
    def test_a_goose_told_to_stop_hands_over_first(self, cluster, five):
        goose = cluster.goose()
        others = [node for node in five if node is not goose]
        began = time.monotonic()
        goose.send_signal(signal.SIGTERM)
        assert goose.wait(10) == 0
        print(f"{cluster.io}: left after {time.monotonic() - began:.2f} s")
        # Nobody has to find out: the goose is already replaced, and the one that left is no member any more.
        cluster.until_one(others, 4, seconds=5)
        assert goose.events_named("leaving the cluster")
        back = cluster.start([goose.host])
        cluster.until_one(others + back)

    @pytest.mark.extended
    def test_a_goose_that_sleeps_longer_than_its_lease_has_nothing_to_say(self, cluster, five):
        goose = cluster.goose()
        others = [node for node in five if node is not goose]
        owned = [f"/k{i}" for i in range(200)]
        accepted = [key for key in owned if goose.call("PUT", key, b"1").status == 201]
        assert accepted, "a goose owns partitions, too"
        goose.send_signal(signal.SIGSTOP)
        try:
            successor = cluster.goose(others)
        finally:
            goose.send_signal(signal.SIGCONT)
        # The very first thing it does is to notice: what it owned isn't its own any more. The write waits until it has
        # heard whose it is, and goes there.
        answer = goose.call("PUT", accepted[0], b"2")
        assert answer.status == 200, answer
        assert successor is not goose
        assert successor.call("GET", accepted[0] + "?read=linearizable").body == b"2"
        cluster.until_one(five)
        assert len(cluster.geese()) == 1


class TestPartitions:
    def check_read_only(self, cluster, node):
        until(lambda: node.call("GET", "/health").status == 503, "a node that is cut off says so")
        assert node.call("GET", "/health").json()["status"] == "read-only"
        assert node.call("GET", "/readyz").status == 503
        assert "majority" in node.call("PUT", "/a", b"x").problem(503)["detail"]
        held = next(key for key in (f"/k{i}" for i in range(1000)) if cluster.holds(node, key))
        assert node.call("GET", held).status == 404, "reads of what the node holds go on"
        assert cluster.status(node)["quorum"] is False

    def keys_with_a_majority_among(self, nodes):
        """Some keys of which these nodes hold two copies of three: they go on without the others."""
        names = {node.call("GET", "/").json()["node"]["name"] for node in nodes}

        def copies(key):
            return len(names.intersection(nodes[0].call("GET", "/v1/ring?key=" + key).json()["replicas"]))

        keys = [key for key in (f"key{number}" for number in range(40)) if copies(key) >= 2]
        assert keys
        return keys[:10]

    def test_two_that_are_cut_off_are_read_only_until_they_are_back(self, cluster, five):
        network = cluster.network
        for node in five:
            until(lambda: node.call("PUT", "/a", b"x").status in (200, 201), "any node takes a write to any key")
        goose = cluster.goose()
        lost = [goose, next(node for node in five if node is not goose)]
        rest = [node for node in five if node not in lost]
        safe = self.keys_with_a_majority_among(rest)
        network.split([node.host for node in lost], [node.host for node in rest])
        for node in lost:
            self.check_read_only(cluster, node)
        new = cluster.goose(rest)
        assert cluster.geese(lost) == []
        for key in safe:
            until(lambda: rest[0].call("PUT", "/" + key, b"x").status in (200, 201), "the rest takes writes")
        assert new.call("GET", "/health").json()["status"] == "degraded"
        network.heal()
        cluster.until_one(five)
        assert len(cluster.geese()) == 1
        assert all(node.call("GET", "/health").json()["status"] == "healthy" for node in five)

    @pytest.mark.extended
    def test_a_goose_that_is_not_heard_steps_down(self, cluster, five):
        """Cut one way: it hears all, and nobody hears it."""
        cluster.goose().call("PUT", "/a", b"x")
        goose = cluster.goose()
        others = [node for node in five if node is not goose]
        for node in others:
            cluster.network.cut(goose.host, node.host, one_way=True)
        self.check_read_only(cluster, goose)
        assert cluster.goose(others) is not goose
        cluster.network.heal()
        cluster.until_one(five)
        assert len(cluster.geese()) == 1

    @pytest.mark.extended
    def test_a_goose_that_hears_nobody_steps_down(self, cluster, five):
        """Cut the other way: it is heard, and hears nobody."""
        cluster.goose().call("PUT", "/a", b"x")
        goose = cluster.goose()
        others = [node for node in five if node is not goose]
        for node in others:
            cluster.network.cut(node.host, goose.host, one_way=True)
        self.check_read_only(cluster, goose)
        assert cluster.goose(others) is not goose
        cluster.network.heal()
        cluster.until_one(five)
        assert len(cluster.geese()) == 1

    def test_a_node_may_end_itself_when_it_is_cut_off(self, cluster):
        # Longer than an election, which the others need if it is the leader that is cut off.
        nodes = cluster.start(cluster.network.hosts[:3], "--exit-when-isolated", "4s")
        cluster.until_one()
        lost = nodes[2]
        cluster.network.isolate(lost.host)
        assert lost.wait(10) == 3
        assert lost.events_named("cut off from the cluster for too long")
        cluster.until_one(nodes[:2], 3)

    def test_a_node_that_was_away_for_too_long_begins_anew(self, cluster):
        """Four nodes, because a cluster of three evicts no member."""
        nodes = cluster.start(cluster.network.hosts[:4], limits={"evictAfter": 1500})
        cluster.until_one()
        until(lambda: cluster.is_balanced(nodes), "a balanced cluster", 30)
        away = nodes[2]
        before = cluster.status(away)
        cluster.network.isolate(away.host)
        until(lambda: len(cluster.view(nodes[0])["members"]) == 3, "the others do without it", 30)
        cluster.network.heal()
        cluster.until_one(nodes)
        after = cluster.status(away)
        assert after["node"]["id"] != before["node"]["id"] and after["cluster"] == before["cluster"]
        assert away.process.poll() is None, "the process is the same"


class TestSettings:
    def test_the_number_of_copies_changes_when_all_nodes_say_the_same(self, cluster):
        hosts = cluster.network.hosts[:2]
        nodes = cluster.start(hosts, "--replicas", "1", "--expect", "2", is_ready=False)
        cluster.until_one(nodes)
        keys = [f"/k{number}" for number in range(50)]
        assert all(nodes[0].call("PUT", key, b"x").status == 201 for key in keys)
        for number, host in enumerate(hosts):
            cluster.nodes[host].send_signal(signal.SIGTERM)
            assert cluster.nodes[host].wait(40) == 0
            node, = cluster.start([host], "--replicas", "2")
            cluster.until_one(size=2)
            if number == 0:
                said = until(lambda: [text for text in cluster.view(node)["warnings"] if "--replicas" in text],
                             "who says what is told")
                assert "1 (n2), 2 (n1)" in said[0]
                assert cluster.view(node)["partitions"]["copies"] == 1
        until(lambda: cluster.view(node)["partitions"]["copies"] == 2, "two copies are wanted")
        until(lambda: all(member["replicas"] == 1024 for member in cluster.view(node)["members"]), "and there", 20)
        assert not any("--replicas" in text for text in cluster.view(node)["warnings"])
        assert all(node.call("GET", key).body == b"x" for key in keys)

    @pytest.mark.extended
    def test_a_small_node_holds_what_fits_and_stops_no_writes(self, cluster):
        hosts = cluster.network.hosts[:3]
        large = cluster.start(hosts[:2], memory="256MiB", is_ready=False)
        cluster.until_one(large, seconds=30)
        value = secrets.token_bytes(65536)
        for number in range(800):
            answer = large[0].call("PUT", f"/value{number}", value)
            assert answer.status == 201, answer
        small, = cluster.start(hosts[2:], memory="32MiB", is_ready=False)
        until(lambda: small.call("GET", "/readyz").status == 200, "the small one has what fits", 60)
        for number in range(800):
            answer = large[0].call("PUT", f"/value{number}", value)
            assert answer.status == 200, answer
        held = {member["name"]: member["replicas"] for member in cluster.view(small)["members"]}
        assert held["n1"] == held["n2"] == 1024 and 0 < held["n3"] < 700
        assert any("n3" in text and "memory" in text for text in cluster.view(large[0])["warnings"])


class TestRivals:
    def form_two(self, cluster):
        hosts = cluster.network.hosts
        cluster.network.split(hosts[:2], hosts[2:])
        two = cluster.start(hosts[:2])
        cluster.until_one(two)
        three = cluster.start(hosts[2:])
        cluster.until_one(three)
        return two, three

    @pytest.mark.extended
    def test_one_that_was_never_written_dissolves_into_the_other(self, cluster):
        two, three = self.form_two(cluster)
        until(lambda: any(node.call("PUT", "/a", b"x").status == 201 for node in three), "one of them is written")
        kept = cluster.status(three[0])["cluster"]["id"]
        cluster.network.heal()
        took = cluster.until_one(two + three, seconds=40)
        print(f"{cluster.io}: two clusters are one after {took:.2f} s")
        assert cluster.status(two[0])["cluster"]["id"] == kept

    def test_two_that_were_written_raise_an_alarm(self, cluster):
        two, three = self.form_two(cluster)
        for nodes in (two, three):
            until(lambda: any(node.call("PUT", "/a", b"x").status == 201 for node in nodes), "it is written")
        cluster.network.heal()
        for node in two + three:
            until(lambda: cluster.metric(node, "kvd_cluster_rivals") == 1, "the rival is noticed")
            assert "[!]rivals" in node.call("GET", "/readyz?verbose").body.decode()
            assert len(cluster.view(node)["rivals"]) == 1 and cluster.view(node)["warnings"]
            until(lambda: node.call("GET", "/health").json()["status"] == "degraded", "its health says so")
        for node in three:
            until(lambda: not node.is_ready(), "clients are to use the older one")
            until(lambda: "another cluster" in node.call("GET", "/readyz").problem(503)["detail"], "it says why")
        until(lambda: all(node.is_ready() for node in two), "the older one is ready")
        cluster.until_one(two)
        cluster.until_one(three)


@pytest.fixture
def keyed(cluster, tmp_path):
    """Starts nodes that share a key."""
    file = tmp_path / "key"
    file.write_text(secrets.token_hex(16))
    return lambda hosts, **options: cluster.start(hosts, "--cluster-key-file", str(file), **options)


class Tap:
    """Every UDP datagram that a host gets or sends, from its interface, and a way to put others on the wire."""

    # ETH_P_ALL: also what the host itself sends.
    ALL = 3

    def __init__(self, host):
        self.host = host
        self.socket = host.inside(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(Tap.ALL)))
        self.socket.bind(("eth0", Tap.ALL))
        self.socket.settimeout(5)

    def close(self):
        self.socket.close()

    def datagrams(self, destination, port):
        """The frames and payloads of datagrams to an address and port, as they pass."""
        deadline = time.monotonic() + 10
        while time.monotonic() < deadline:
            frame = self.socket.recv(65_536)
            head = 14 + (frame[14] & 15) * 4
            if frame[12:14] != b"\x08\0" or frame[23] != socket.IPPROTO_UDP:
                continue
            if frame[30:34] != socket.inet_aton(destination):
                continue
            if struct.unpack("!H", frame[head + 2:head + 4])[0] == port:
                yield frame, frame[head + 8:]
        raise AssertionError("no such datagram within 10 s")


class TestHostileDatagrams:
    def ignored(self, cluster, node):
        return {reason: cluster.metric(node, "kvd_cluster_ignored_datagrams_total", reason=reason)
                for reason in ("malformed", "oversized", "version", "checksum", "unauthenticated", "replayed", "forged",
                               "foreign", "misdirected", "stranger")}

    def capture(self, node, victim):
        """A datagram from one node to another, of the control plane and meant for it alone."""
        tap = Tap(node.host)
        try:
            for frame, payload in tap.datagrams(victim.host.address, 3100):
                if frame[26:30] == socket.inet_aton(node.host.address) and payload[4] >= 16:
                    return frame, payload
        finally:
            tap.close()

    def test_are_counted_told_once_and_ignored(self, cluster):
        a, b, c, stranger, _ = cluster.network.hosts
        nodes = cluster.start([a, b, c])
        cluster.until_one()
        victim = nodes[0]
        before = self.ignored(cluster, victim)
        state = cluster.status(victim)
        frame, genuine = self.capture(nodes[1], victim)
        changed = bytearray(genuine)
        changed[len(changed) // 2] ^= 1
        cases = {
            "malformed": [b"", b"x", b"kvd", secrets.token_bytes(200), genuine[:40], genuine + b"more"],
            "version": [genuine[:3] + bytes([99]) + genuine[4:]],
            "checksum": [bytes(changed)],
            "oversized": [genuine + bytes(1233), b"x" * 1400, b"y" * 9000],
            "forged": [genuine],
        }
        with stranger.socket() as sender:
            for reason, datagrams in cases.items():
                for datagram in datagrams * 3:
                    sender.sendto(datagram, (a.address, 3100))
                    sender.sendto(datagram, (a.address, 3099))
                until(lambda: self.ignored(cluster, victim)[reason] >= before[reason] + 3 * len(datagrams),
                      f"{reason}: {before} {self.ignored(cluster, victim)}")
        # The same bytes again from where they came: put on the wire of the node that sent them.
        tap = Tap(b)
        udp = 14 + (frame[14] & 15) * 4
        # The sender's kernel leaves the checksum to the interface, so the copy lacks it; 0 stands for none (RFC 768).
        again = frame[:udp + 6] + b"\0\0" + frame[udp + 8:]
        for _ in range(5):
            tap.socket.send(again)
        tap.close()
        until(lambda: self.ignored(cluster, victim)["replayed"] >= before["replayed"] + 4, "replays are noticed")
        told = [event["reason"] for event in victim.events if event.get("type") == "IGNORED"]
        assert set(cases) | {"replayed"} <= set(told) and len(told) == len(set(told))
        for name in ("cluster", "leader", "node"):
            assert cluster.status(victim)[name] == state[name], "nothing happened"
        assert {member["name"] for member in cluster.view(victim)["members"]} == {"n1", "n2", "n3"}
        cluster.until_one()

    def test_of_another_cluster_are_foreign(self, cluster):
        a, b = cluster.network.hosts[:2]
        one, = cluster.start([a], "--cluster", "blue")
        other, = cluster.start([b], "--cluster", "green")
        for node in (one, other):
            until(lambda: self.ignored(cluster, node)["foreign"] > 0, "the other is heard")
            assert len(cluster.view(node)["members"]) == 1
            assert cluster.metric(node, "kvd_cluster_rivals") == 0

    def test_without_the_key_are_of_no_use(self, cluster, keyed):
        a, b, c, d, _ = cluster.network.hosts
        with_key = keyed([a, b])
        cluster.until_one(with_key)
        without, = cluster.start([c], "--join", a.address, is_ready=False)
        for node in [*with_key, without]:
            until(lambda: self.ignored(cluster, node)["unauthenticated"] > 0, "the other is heard")
        until(lambda: "different key" in cluster.status(without)["node"].get("waiting", ""), "it waits for a key")
        assert cluster.view(without)["members"] == []
        assert len(cluster.view(with_key[0])["members"]) == 2
        third = keyed([d])
        cluster.until_one(with_key + third)


class TestIPv6:
    @pytest.fixture
    def three(self, network):
        hosts = network.hosts[:3]
        for number, host in enumerate(hosts, 1):
            done = host.run(["ip", "-6", "address", "add", f"fd00:6b76::{number}/64", "dev", "eth0", "nodad"])
            if done.returncode:
                pytest.skip(f"no IPv6 here: {done.stderr.strip()}")
        yield hosts
        for number, host in enumerate(hosts, 1):
            host.run(["ip", "-6", "address", "del", f"fd00:6b76::{number}/64", "dev", "eth0"])

    @pytest.mark.extended
    @pytest.mark.parametrize("way", ["multicast", "join"])
    def test_nodes_find_each_other_by_ipv6_alone(self, cluster, three, way):
        if way == "join":
            cluster.network.drop_group("ff15::/16")
        nodes = []
        for number, host in enumerate(three, 1):
            more = ["--join", "[fd00:6b76::1]"] if way == "join" and number > 1 else []
            nodes += cluster.start([host], "--peer", f"[fd00:6b76::{number}]:3100", *more)
        cluster.until_one(nodes)
        peers = {member["peer"] for member in cluster.view(nodes[0])["members"]}
        assert peers == {f"[fd00:6b76::{number}]:3100" for number in (1, 2, 3)}
        assert nodes[0].call("PUT", "/six", b"6").status == 201
        until(lambda: nodes[2].call("GET", "/six").status == 200, "the write is everywhere")
        assert cluster.metric(nodes[0], "kvd_cluster_datagrams_total", direction="sent", kind="ping") > 0

    def test_a_node_on_all_addresses_meets_others_by_either(self, cluster, three):
        a, b, c = three
        nodes = [*cluster.start([a], "--peer", "[fd00:6b76::1]:3100"), *cluster.start([b], "--peer", "[::]:3100")]
        cluster.until_one(nodes)
