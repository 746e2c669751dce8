"""A cluster of released nodes is upgraded one node after the other while clients go on, as docs/upgrades.md tells."""

import re
import signal
import subprocess
import time
from types import SimpleNamespace

import pytest

import frames
from certificates import Authority, https
from load import Load
from node import BINARY, Node, lasts, until
from programs import Counter

HOSTS = 4
# The feature level of each release, and of this version.
LEVELS = {"0.1.0": 0, "0.2.0": 1, "0.3.0": 2, "0.4.0": 3}
LEVEL = 4
KEYS = 2000
CLIENTS = 8


def version(binary):
    return subprocess.run([binary, "--version"], capture_output=True, text=True, check=True).stdout.strip()


class Upgrade:
    """Three nodes under load, of which each may be of either version."""

    def __init__(self, cluster, released, options=(), rate=100):
        self.cluster = cluster
        self.options = options
        self.hosts = cluster.network.hosts[:3]
        cluster.start(self.hosts, *options, binary=released)
        self.until_whole()
        self.level = LEVELS[version(released)]
        until(lambda: self.view().get("level", 0) == self.level, "the level of the release", 40)
        self.cluster_id = self.view()["cluster"]["id"]
        self.preload()
        self.crashes = 0
        self.load = Load(cluster, cluster.network.hosts[3], rate=rate, clients=CLIENTS).start()
        lasts(1)
        self.began = time.monotonic()

    @property
    def nodes(self):
        return [self.cluster.nodes[host] for host in self.hosts]

    def view(self):
        return self.cluster.view(self.nodes[0])

    def preload(self):
        """What nobody writes again: each node must have all of it in the end."""
        for number in range(KEYS):
            assert self.nodes[number % 3].call("PUT", f"/kept-{number}?ttl=1h", str(number)).status == 201

    def until_whole(self):
        """Until the next node may end, even by a crash."""
        until(self.is_whole, "every partition has all its copies, and all nodes vote", 60, every=0.1)

    def is_whole(self):
        return self.cluster.is_balanced(self.nodes) and all(member["voter"] for member in self.view()["members"])

    def replace(self, host, binary, number=signal.SIGTERM, arguments=(), prepare=lambda node: None):
        """Ends a node and starts another in its place. `prepare` gets the new one before it is used."""
        node = self.cluster.nodes[host]
        node.send_signal(number)
        assert node.wait(60) == (0 if number == signal.SIGTERM else -number)
        self.crashes += number == signal.SIGKILL
        try:
            started, = self.cluster.start([host], *self.options, *arguments, binary=binary, is_ready=False)
            prepare(started)
            until(lambda: self.cluster.is_ready(started), "the new node is ready", 60, every=0.1)
            self.until_whole()
        except Exception:
            print(self.cluster.report())
            raise

    def finish(self):
        """Nothing is lost, and nobody was told worse than to try again; but who waits for a node that is killed can't
        know what has become of its request."""
        ended = time.monotonic()
        self.load.stop()
        print(f"{self.cluster.io}: {ended - self.began:.1f} s, {self.load.summary(self.began, ended)}")
        failures = [f"{due - self.began:.2f} {what}" for due, what in self.load.failures]
        doubts = [text for text in failures if " 504 " in text or "Closed" in text or "Reset" in text]
        assert len(failures) == len(doubts) <= self.crashes * CLIENTS, "\n".join(failures)
        lost = self.load.lost(self.nodes)
        lost += [f"kept-{number}" for node in self.nodes for number in range(KEYS)
                 if node.call("GET", f"/kept-{number}").body != str(number).encode()]
        print(f"lost: {len(lost)} of {len(self.load.acknowledged) + KEYS} keys")
        assert lost == []
        assert {self.cluster.view(node)["cluster"]["id"] for node in self.nodes} == {self.cluster_id}


@pytest.fixture
def upgrade(cluster, released):
    return Upgrade(cluster, released)


def refuses_what_old_nodes_lack(node):
    """What nodes of 0.1.0 couldn't follow needs all nodes, and a client is told so."""
    old = {"Prefer": "return=representation"}
    requests = (
        ("POST", "/messages", b'{"data":1}'), ("GET", "/v1/logs/a"), ("GET", "/v1/watch"), ("GET", "/k?wait=1s"),
        ("GET", "/k?touch=1m"), ("POST", "/k?op=touch&ttl=1m", b""), ("PUT", "/k", b"v", old),
        ("DELETE", "/k", None, old),
        ("POST", "/k?op=incr&max=9", b""), ("POST", "/k?op=incr&at=/n", b""), ("PUT", "/k?renew=false", b"v"),
        ("GET", "/v1/maps/m?values=true"), ("GET", "/v1/maps/m?order=-value"),
        ("PUT", "/v1/maps/m", b'{"mode":"atomic"}'), ("PUT", "/v1/maps/m", b'{"mode":"checked"}'),
        ("GET", "/v1/snapshot"), ("POST", "/v1/snapshot", b""),
        ("POST", "/v1/maps/m/k?send=a", b""), ("GET", "/v1/maps/m?handle=a"), ("POST", "/v1/maps/m?done=1-1-1", b"{}"))
    answers = [node.call(*request) for request in requests]
    return [answer.status for answer in answers] == [503] * len(requests) and all(
        re.search(r"version 0\.\d\.0 or later", answer.json()["detail"]) for answer in answers)


def test_sync_is_refused_while_a_released_node_is_a_member(cluster, released):
    if LEVELS[version(released)] >= 3:
        pytest.skip("this release has synced writes")
    old, = cluster.start(cluster.network.hosts[:1], binary=released)
    new, = cluster.start(cluster.network.hosts[1:2])
    cluster.until_one()
    for call in (("PUT", "/k?sync=true", "v"), ("PUT", "/v1/maps/m", '{"sync":true}'),
                 ("POST", "/v1/batch?sync=true", '[{"op":"put","key":"k","value":1}]'),
                 ("POST", "/v1/logs/l?sync=true", "v")):
        is_ignored = "batch" in call[1] and LEVELS[version(released)] == 0
        assert (is_ignored or old.call(*call).status >= 400) and new.call(*call).status == 503, call
    member = ("POST", "/v1/batch", '[{"op":"put","key":"k","value":1,"sync":true}]')
    assert old.call(*member).status == 400 and new.call(*member).json()[0]["status"] == 503
    with new.host.inside(new.frames) as wire:
        assert wire.put(b"k", b"v", sync=1).status == 503
    with old.host.inside(old.frames) as wire, pytest.raises(frames.Closed, match="malformed"):
        wire.put(b"k", b"v", sync=1)


@pytest.mark.timeout(600)
def test_released_nodes_are_replaced_one_by_one(upgrade, programs):
    program = Counter(upgrade.cluster.network.hosts[3], programs, *(host.address for host in upgrade.hosts))
    for host in upgrade.hosts:
        assert upgrade.view().get("level", 0) == upgrade.level
        assert host == upgrade.hosts[0] or upgrade.level > 0 or refuses_what_old_nodes_lack(upgrade.nodes[0])
        upgrade.replace(host, BINARY)
    until(lambda: {upgrade.cluster.view(node)["level"] for node in upgrade.nodes} == {LEVEL}, "the new level", 40)
    until(lambda: {member["version"] for member in upgrade.view()["members"]} == {version(BINARY)}, "the new version")
    until(lambda: upgrade.nodes[0].call("POST", "/messages", b'{"data":1}').status == 201, "logs work")
    lasts(1)
    assert program.end(upgrade.nodes[0]) < 8000
    upgrade.finish()


@pytest.mark.timeout(600)
def test_old_and_new_nodes_come_and_go_beside_each_other(upgrade, released):
    """An upgrade that is interrupted, partly taken back, and met by a crash of either version."""
    first, second, third = upgrade.hosts
    upgrade.replace(first, BINARY)
    upgrade.replace(second, released)
    upgrade.replace(first, released)
    upgrade.replace(third, BINARY)
    upgrade.replace(second, BINARY)
    upgrade.replace(second, BINARY, signal.SIGKILL)
    upgrade.replace(first, released, signal.SIGKILL)
    assert upgrade.cluster.view(upgrade.nodes[2])["level"] == upgrade.level
    upgrade.finish()


@pytest.mark.timeout(600)
def test_links_are_encrypted_in_place_when_the_last_old_node_has_gone(cluster, released, tmp_path):
    if LEVELS[version(released)] >= 2:
        pytest.skip("this release encrypts its links itself")
    (tmp_path / "key").write_text("the key of this cluster")
    cluster.cores = 2
    upgrade = Upgrade(cluster, released, ["--cluster-key-file", str(tmp_path / "key")], rate=400)
    for host in upgrade.hosts[:2]:
        upgrade.replace(host, BINARY)
    new = upgrade.nodes[:2]
    until(lambda: all(cluster.metric(node, "kvd_links_up") == 4 for node in new), "all links are up")
    assert [cluster.metric(node, "kvd_tls_links") for node in new] == [0, 0]
    lost = [cluster.metric(node, "kvd_links_lost_total") for node in new]
    upgrade.nodes[2].stop()
    until(lambda: all(cluster.metric(node, "kvd_tls_plain_links") == 0 for node in new), "no link is plain", 40)
    assert all(cluster.metric(node, "kvd_tls_links") >= 2 for node in new)
    assert [cluster.metric(node, "kvd_links_lost_total") - 2 for node in new] == lost, "only the old node's links ended"
    cluster.start(upgrade.hosts[2:], *upgrade.options, is_ready=False)
    upgrade.until_whole()
    assert [cluster.metric(node, "kvd_tls_plain_links") for node in upgrade.nodes] == [0, 0, 0]
    upgrade.finish()


@pytest.mark.timeout(600)
def test_clients_move_to_tls_during_an_upgrade(cluster, released, tmp_path):
    """The steps of docs/tls.md."""
    (tmp_path / "key").write_text("the key of this cluster")
    authority = Authority(tmp_path)
    certificate, context = authority.issue().options, authority.context()
    cluster.cores = 2
    upgrade = Upgrade(cluster, released, ["--cluster-key-file", str(tmp_path / "key")])
    for host in upgrade.hosts:
        upgrade.replace(host, BINARY, arguments=(*certificate, "--tls", "optional"))

    def use_tls(node):
        node.disconnect()
        plain = node.connect
        node.connect = lambda **options: https(SimpleNamespace(connect=plain), context, **options)

    def total(metric):
        return sum(cluster.metric(node, metric) for node in upgrade.nodes)

    upgrade.load.tls = context
    for node in upgrade.nodes:
        use_tls(node)
    until(lambda: total("kvd_tls_plain_links") + total("kvd_tls_plain_connections") == 0, "nothing is plain", 40)
    for host in upgrade.hosts:
        upgrade.replace(host, BINARY, arguments=certificate, prepare=use_tls)
    assert total("kvd_tls_plain_links") == 0 and total("kvd_tls_connections") > CLIENTS
    assert total("kvd_tls_plain_rejected_total") == 0
    assert [Node.connect(node).call("GET", "/kept-0").status for node in upgrade.nodes] == [400] * 3
    upgrade.finish()


@pytest.mark.timeout(600)
def test_zones_take_effect_when_the_last_released_node_has_gone(upgrade):
    for host, zone in zip(upgrade.hosts, "abc"):
        upgrade.replace(host, BINARY, arguments=("--zone", zone))
        if zone != "c" and upgrade.level < 2:
            assert any("--zone has no effect" in warning for warning in upgrade.view()["warnings"])
    until(lambda: {member.get("zone") for member in upgrade.view()["members"]} == set("abc"), "zones are known", 40)
    until(lambda: upgrade.view()["warnings"] == [], "no warning is left")
    upgrade.finish()
