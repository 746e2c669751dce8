"""The checker of the soak test finds faults that are planted in a real cluster."""

from array import array
from types import SimpleNamespace

import pytest

import bulk
import checker
from actors import Appender, Incrementer, KeyWriter, Transferrer
from dataset import Dataset, partition_of
from fleet import Client, Fleet
from followers import LogFollower, Mirror
from node import BINARY, until

HOSTS = 4
# The index of a key whose value is too long for a listing.
LONG = 11


@pytest.fixture(scope="module")
def fleet(network, tmp_path_factory):
    fleet = Fleet(network, BINARY, tmp_path_factory.mktemp("fleet"))
    try:
        fleet.found(3)
        yield fleet
    finally:
        fleet.close()


@pytest.fixture
def client(fleet):
    with Client(fleet) as client:
        yield client


@pytest.fixture
def map_name(map_path):
    return map_path.rpartition("/")[2]


def settle(fleet):
    assert checker.eventually(fleet, checker.digest_check(fleet), 30) == []


def loaded(fleet, name, ttl=0):
    dataset = Dataset(name, 500, seed=1, ttl=ttl)
    bulk.load(fleet, dataset)
    return dataset


def plant(fleet, dataset, key, value, ttl=0):
    """Writes or deletes a key without telling the model."""
    with Client(fleet) as client:
        path = f"/v1/maps/{dataset.name}/{key.decode()}" + (f"?ttl={ttl}ms" if ttl else "")
        client.expect("DELETE" if value is None else "PUT", path, value, statuses=(200, 201, 204))


def findings(fleet, dataset, bounds=None):
    """What the checker reports, without the names of the map and the node."""
    settle(fleet)
    return sorted(" ".join(each.split()[1:4]) for each in checker.check_copies(fleet, dataset, bounds)[0])


def flipped(value):
    return value[:-1] + bytes([value[-1] ^ 1])


def stepped(actor, steps):
    with actor.client:
        while actor.done < steps:
            actor.step()
            actor.done += 1
    settle(actor.fleet)
    return actor


def assert_reports(fleet, actor, text):
    settle(fleet)
    differences = checker.check_actors(fleet, [actor])
    assert any(text in each for each in differences), differences


def test_an_intact_map_has_no_differences(fleet, map_name):
    dataset = loaded(fleet, map_name, ttl=3_600_000)
    settle(fleet)
    assert checker.check_copies(fleet, dataset) == ([], 3 * dataset.count)
    assert checker.check_lookups(fleet, dataset, seed=1) == []


def test_wrong_missing_and_extra_keys_are_found_in_every_copy(fleet, map_name):
    dataset = loaded(fleet, map_name)
    deleted = dataset.key(3)
    dataset.generations[3] = 0
    planted = [
        ("wrong value", dataset.key(1), flipped(dataset.value(1))),
        ("wrong value", dataset.key(2), dataset.value(2) + b"\0"),
        ("wrong value", dataset.key(LONG), flipped(dataset.value(LONG))),
        ("missing key", dataset.key(4), None),
        ("extra key", deleted, b"x"),
        ("extra key", dataset.key(dataset.count), b"x"),
        ("extra key", dataset.key(5) + b"x", dataset.value(5)),
        ("extra key", b"stranger", b"x"),
    ]
    for _, key, value in planted:
        plant(fleet, dataset, key, value)
    assert findings(fleet, dataset) == sorted(3 * [f"{kind} {key.decode()}" for kind, key, _ in planted])
    assert len(checker.check_lookups(fleet, dataset, seed=1)) == 3 * 5


def test_a_lost_or_changed_time_to_live_is_found(fleet, map_name):
    dataset = loaded(fleet, map_name, ttl=3_600_000)
    ttls = {1: 0, 2: dataset.ttl(2) + 600_000, 3: dataset.ttl(3) - 600_000, LONG: 0}
    for index, ttl in ttls.items():
        plant(fleet, dataset, dataset.key(index), dataset.value(index), ttl)
    assert findings(fleet, dataset) == sorted(3 * [f"wrong expiry {dataset.key(index).decode()}" for index in ttls])


def test_an_old_value_is_accepted_only_within_the_bounds(fleet, map_name):
    dataset = loaded(fleet, map_name)
    before = dataset.generations[:]
    index = next(index for index in range(dataset.count) if dataset.value(index, generation=2))
    dataset.advance(array("I", [index]))
    assert findings(fleet, dataset) == 3 * [f"wrong value {dataset.key(index).decode()}"]
    assert findings(fleet, dataset, (before, dataset.generations)) == []


def test_a_key_that_is_listed_twice_is_found(fleet, map_name):
    dataset = loaded(fleet, map_name)
    settle(fleet)
    scan, owners = checker.Scan(fleet, dataset), [partition["owner"] for partition in fleet.ring()]
    assert scan.run(owners) == []
    assert "duplicate key" in scan.run(owners)[0]


def test_a_lost_wrong_or_extra_message_is_found(fleet, client, map_name):
    log = stepped(Appender(fleet, map_name, batch=3), 4)
    assert checker.check_actors(fleet, [log]) == []
    log.done = 5
    assert_reports(fleet, log, "lost message 13")
    log.done = 4
    client.expect("POST", f"/v1/logs/{map_name}", b"other")
    assert_reports(fleet, log, "wrong message 13")
    assert_reports(fleet, log, "extra message 13")
    client.expect("PUT", f"/v1/logs/{map_name}", b'{"keep":{"messages":5}}')
    until(lambda: any("lost message 1:" in each for each in checker.check_actors(fleet, [log])), "the gap is found", 30)


def test_a_follower_notices_a_skipped_repeated_or_missing_message(fleet, map_name):
    log = stepped(Appender(fleet, map_name), 3)
    follower = LogFollower(fleet, "follower", log)
    follower.receive({"id": "1", "data": log.message(1).decode()})
    for position in (1, 3):
        with pytest.raises(AssertionError, match="instead of 2"):
            follower.receive({"id": str(position), "data": log.message(position).decode()})
    assert_reports(fleet, follower, "has 1 of 3 messages")


def test_a_lost_write_and_a_stale_mirror_are_found(fleet, client, map_name):
    writer = stepped(KeyWriter(fleet, map_name, seed=1), 40)
    mirror = Mirror(fleet, "mirror", map_name, writer.expected)
    mirror.start()
    try:
        assert checker.eventually(fleet, lambda: checker.check_actors(fleet, [writer, mirror]), 30) == []
    finally:
        mirror.is_stopped = True
    first, second, *_ = writer.expected()
    mirror.values[first] = b"stale"
    assert_reports(fleet, mirror, f"wrong value {first}")
    client.expect("DELETE", f"/v1/maps/{map_name}/{second}", statuses=(204,))
    assert_reports(fleet, writer, f"missing key {second}")


@pytest.mark.parametrize("kind, key", [(Incrementer, "c1"), (Transferrer, "a1")])
def test_an_increment_that_is_applied_twice_is_found(fleet, client, map_name, kind, key):
    actor = stepped(kind(fleet, map_name), 20)
    assert checker.check_actors(fleet, [actor]) == []
    client.expect("POST", f"/v1/maps/{map_name}/{key}?op=incr", b"")
    assert_reports(fleet, actor, f"wrong value {key}")


def test_a_key_in_an_unknown_map_is_found(fleet, client, map_name):
    settle(fleet)
    records = sum(int(fleet.metrics(node)["kvd_keys"]) for node in fleet.nodes)
    assert checker.check_key_count(fleet, records, []) == []
    client.expect("PUT", f"/v1/maps/{map_name}/stranger?w=all", b"x")
    assert checker.check_key_count(fleet, records, [])


def test_copies_that_differ_are_found():
    ring = [{"synced": ["a", "b"]}]
    assert checker.compare_digests(ring, {"a": {"0-1-5": "f"}, "b": {"0-1-5": "f"}}, set()) == []
    for other in ({"0-1-5": "e"}, {"0-1-4": "f"}, {}):
        assert checker.compare_digests(ring, {"a": {"0-1-5": "f"}, "b": other}, set())


def test_partitions_may_match_at_different_times_but_all_must():
    nodes = [SimpleNamespace(name=name) for name in "ab"]
    view = {"data": {"0-1-5": "f"}, "data_partitions": 2}
    ring = [{"synced": ["a", "b"]}] * 2
    check = checker.digest_check(SimpleNamespace(nodes=nodes, json=lambda *_: view, ring=lambda: ring))
    assert check() == check() == [f"{name} has no digest of 1 partitions" for name in "ab"]
    view["data"] = {"1-1-9": "e"}
    assert check() == []


def test_a_changing_partition_matches_by_new_and_equal_recent_digests():
    nodes = [SimpleNamespace(name=name) for name in "ab"]
    recent = {"a": {"0-1-5": "f"}, "b": {"0-1-5": "f"}}
    check = checker.digest_check(SimpleNamespace(
        nodes=nodes, ring=lambda: [{"synced": ["a", "b"]}],
        json=lambda node, _: {"data": {}, "data_partitions": 1, "recent_data": recent[node.name]}))
    assert check() and check()
    recent.update(a={"0-1-6": "e"}, b={"0-1-6": "d"})
    assert check()
    recent.update(a={"0-1-7": "c"}, b={"0-1-7": "c"})
    assert check() == []


def test_the_model_knows_the_partition_of_a_key(client):
    client.expect("PUT", "/v1/maps/atomic", b'{"mode":"atomic"}')
    for name in ("default", "other", "atomic"):
        until(lambda: client.expect("GET", f"/v1/ring?map={name}&key=k").json()["partition"]
              == partition_of(name, b"k", is_atomic=name == "atomic"), f"the partition in {name}")
