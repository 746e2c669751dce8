"""A page takes at most three network round trips on six nodes. Each relays one operation to each of its sources."""

import pytest

import snapshots
from listing import pages
from maps import call, configure, count, settled_nodes, store
from pipelines import metric

pytestmark = pytest.mark.extended
ROUND_TRIPS = 3
SCORES = {f"k{number:04}": number for number in range(3000)}


@pytest.fixture(scope="module")
def nodes(io):
    with settled_nodes(io, 6) as nodes:
        yield nodes


def relayed(nodes):
    return sum(metric(node, "kvd_relayed_total") for node in nodes)


@pytest.mark.parametrize("size", [10, len(SCORES)])
@pytest.mark.parametrize(("mode", "sources"), [("replicated", 5), ("cache", 5), ("atomic", 1)])
def test_a_page_of_a_listing_takes_at_most_three_round_trips(nodes, map_path, space, mode, sources, size):
    configure(nodes[0], map_path, mode=mode)
    store(nodes[0], map_path, dict(list(SCORES.items())[:size]))
    replicas = call(nodes[0], "GET", f"/v1/ring?map={space}&key=k")["replicas"]
    node = next(node for number, node in enumerate(nodes, 1) if f"n{number}" not in replicas)
    for level in "local", "linearizable":
        # Sorted listings wait for their indexes, with further requests.
        assert [count(node, map_path, f"order={order}&read={level}") for order in ("key", "value")] == [size] * 2
        for query in {}, {"prefix": "k"}, {"order": "-key"}, {"order": "value"}:
            totals, keys = [relayed(nodes)], 0
            for page in pages(node, map_path, read=level, limit=1000, **query):
                totals.append(relayed(nodes))
                keys += len(page)
            costs = [after - before for before, after in zip(totals, totals[1:])]
            assert keys == size and 0 < max(costs) <= ROUND_TRIPS * sources, (level, query)
            assert len(costs) <= 1 + size // 500, "short pages hide round trips"


def test_a_page_of_a_snapshot_takes_at_most_three_round_trips(nodes, map_path, space):
    """The keys of each partition fit into one page, so the total is bounded per partition."""
    store(nodes[0], map_path, SCORES)
    remote = sum(each["owner"] != "n1" for each in call(nodes[0], "GET", "/v1/ring")["partitions"])
    before = relayed(nodes)
    saved = snapshots.read(nodes[0].call("GET", "/v1/snapshot").body)
    assert 0 < relayed(nodes) - before <= ROUND_TRIPS * remote
    assert {key for name, key in saved.values if name == space} == set(SCORES)
