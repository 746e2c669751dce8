"""Listings while their map changes and its indexes are built, on one node and on six."""

import random
from urllib.parse import urlencode

import pytest

from http1 import request
from listing import listed, pages
from maps import call, configure, count, settled_nodes, store
from pipelines import statuses


@pytest.fixture(scope="module", params=[1, pytest.param(6, marks=pytest.mark.extended)])
def nodes(request, io):
    with settled_nodes(io, request.param) as nodes:
        yield nodes


@pytest.mark.extended
@pytest.mark.parametrize(("mode", "games", "players"), [("replicated", 3, 4000), ("atomic", 40, 300)])
def test_prefixes_are_sorted_by_value_while_their_indexes_are_built(nodes, map_path, mode, games, players):
    """Forty prefixes in two orders need more indexes than a map may have."""
    generator = random.Random(1)
    scores = {f"{game}/{player}": generator.randint(-99, 99) for game in range(games) for player in range(players)}
    configure(nodes[0], map_path, mode=mode)
    store(nodes[0], map_path, scores)
    for prefix in ["1", *(f"{game}/" for game in range(games)), "1", "0/"]:
        for order, sign in ("value", 1), ("-value", -1):
            query = {"prefix": prefix, "order": order, "values": "false", "read": "committed"}
            node, seen = generator.choice(nodes), 0
            for page in pages(node, map_path, limit=players // 3, **query):
                keys = sorted((key for key in scores if key.startswith(prefix)),
                              key=lambda key: (sign * scores[key], key))
                assert page == keys[seen:seen + len(page)], query
                seen += len(page)
                rank = generator.randrange(len(keys))
                before = f"{scores[keys[rank]]}/{keys[rank]}"
                assert count(node, map_path, urlencode(query | {"before": before})) == rank, query
                change = {key: scores[key] + sign * generator.randint(1, 50) for key in keys[seen::50]}
                store(node, map_path, change)
                scores |= change
            assert seen == len(keys) == count(node, map_path, urlencode(query)), query


@pytest.mark.parametrize("mode", ["replicated", "atomic"])
@pytest.mark.parametrize("order", [None, "hash", "-key", "value"])
def test_a_cursor_survives_the_deletion_of_its_key_and_resized_tables(nodes, map_path, mode, order):
    """Redis's SCAN missed keys when its table shrank: https://github.com/redis/redis/issues/4906."""
    keys, found = [f"k{number:03}" for number in range(600)], []
    configure(nodes[0], map_path, mode=mode)
    store(nodes[0], map_path, keys)
    query = {"prefix": "k", "limit": 150, "values": "false"} | ({"order": order} if order else {})
    for number, page in enumerate(pages(nodes[-1], map_path, **query)):
        found += page
        assert set(statuses(nodes[0], (request("DELETE", f"{map_path}/{key}?w=all") for key in page))) <= {204}
        if number == 0:
            store(nodes[0], map_path, [f"filler{number}" for number in range(10_000)])
        elif number == 1:
            assert call(nodes[0], "DELETE", f"{map_path}?prefix=filler&w=all")["deleted"] == 10_000
    assert sorted(found) == keys


@pytest.mark.parametrize("order", ["key", "-key", "value", "hash"])
def test_prefixes_and_cursors_are_taken_literally(nodes, map_path, order):
    keys = sorted(["a", "b", *(f"a{middle}{end}" for middle in "\0\x7f *?[\\%+&/" for end in ("", "z"))])
    store(nodes[0], map_path, keys)
    for prefix in keys:
        found = listed(nodes[-1], map_path, prefix=prefix, order=order, limit=1, values="false")
        assert sorted(found) == [key for key in keys if key.startswith(prefix)], prefix
