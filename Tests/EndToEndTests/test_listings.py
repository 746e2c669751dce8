"""What a map holds: values, the largest numbers, and keys in order, on one node and on several."""

import json
import random
import struct

from frames import Record
from node import until

HOSTS = 3
LIST_VALUES = 18
BY_KEY, BY_NUMBER = 1, 2
DESCENDING, WITH_VALUES = 1, 2


def fill(node, map_path, values):
    """Writes all values in batches."""
    name = map_path.rpartition("/")[2]
    operations = [{"op": "put", "map": name, "key": key, "value": value} for key, value in values.items()]
    for start in range(0, len(operations), 5_000):
        answer = node.call("POST", "/v1/batch", json.dumps(operations[start:start + 5_000]))
        assert answer.status == 200 and all(result["status"] < 300 for result in answer.json())


def largest(values, count):
    return sorted(values, key=lambda key: (-float(values[key]), key))[:count]


def shown(answer):
    """Keys and values of a page."""
    assert answer.status == 200, answer.body
    return {item["key"]: item["value"] for item in answer.json()["keys"]}


def all_pages(node, target):
    """The elements of all pages."""
    found, after = [], ""
    while after is not None:
        page = node.call("GET", f"{target}&after={after}").json()
        found += page["keys"]
        after = page["next"]
    return found


class TestValues:
    def test_the_largest_numbers_come_first(self, node, map_path):
        scores = {f"player{i}": str(i * 37 % 1_000) for i in range(1_000)}
        fill(node, map_path, {**scores, "note": "not a number"})
        page = node.call("GET", f"{map_path}?order=-value&limit=10")
        assert list(shown(page).items()) == [(key, scores[key]) for key in largest(scores, 10)]
        after = page.json()["next"]
        others = shown(node.call("GET", f"{map_path}?order=-value&limit=10&after={after}"))
        assert list(others) == largest(scores, 20)[10:]
        assert list(shown(node.call("GET", f"{map_path}?order=value&limit=1"))) == ["player0"]

    def test_values_come_with_the_tag_that_replaces_them(self, node, map_path):
        fill(node, map_path, {"a": "1", "ü": '{"x":[]}'})
        items = node.call("GET", f"{map_path}?values=true").json()["keys"]
        assert {item["key"]: item["value"] for item in items} == {"a": "1", "ü": '{"x":[]}'}
        tag = next(item["etag"] for item in items if item["key"] == "a")
        assert node.call("PUT", f"{map_path}/a", b"2", {"If-Match": f'"{tag}"'}).status == 200

    def test_keys_in_order_page_by_page(self, node, map_path):
        names = [f"k{i}" for i in range(3_000)]
        fill(node, map_path, dict.fromkeys(names, "v"))
        assert all_pages(node, f"{map_path}?order=key&limit=700") == sorted(names)
        assert all_pages(node, f"{map_path}?order=-key&prefix=k2") == sorted(
            (name for name in names if name.startswith("k2")), reverse=True)

    def test_a_map_with_few_keys_is_listed_in_one_page_next_to_many_others(self, node, map_path):
        fill(node, map_path, {"only": "1"})
        fill(node, f"{map_path}-other", {f"k{i}": "" for i in range(50_000)})
        for query in ("", "?values=true", "?order=key", "?order=-value"):
            page = node.call("GET", map_path + query).json()
            assert len(page["keys"]) == 1 and page["next"] is None, query

    def test_what_is_wrong_in_a_query_is_said(self, node, map_path):
        for query, word in {"order=foo": "order must", "values=maybe": "values must", "limit=0": "limit must",
                            "order=value&after=x": "after must", "sort=key": "order"}.items():
            answer = node.call("GET", f"{map_path}?{query}")
            assert answer.status == 400 and word in answer.json()["detail"], query


class TestFrames:
    def page(self, client, map_name, partition, terms, keys=1_000):
        """Records of a part of a map, and where the next part begins."""
        result = client.one(LIST_VALUES, b"/", terms, page=(partition, 1024, 0, keys, 1 << 20), map_name=map_name)
        assert result.status == 200, result.sentence
        partition, _, _, count, _ = struct.unpack_from("<HHIII", result.value)
        records, at = [], 16
        for _ in range(count):
            length = struct.unpack_from("<I", result.value, at)[0]
            records.append(Record.read(result.value[at:at + length]))
            at += length + -length % 8
        assert at == len(result.value)
        return records, partition

    def test_a_client_of_frames_merges_the_first_numbers(self, node, map_path):
        scores = {f"player{i}": str(i * 37 % 1_000) for i in range(1_000)}
        fill(node, map_path, scores)
        terms = struct.pack("<BBHHH", BY_NUMBER, DESCENDING | WITH_VALUES, 0, 0, 0) + bytes(32)
        records, partition = [], 0
        with node.frames() as client:
            while partition < 1024:
                part, partition = self.page(client, map_path.rpartition("/")[2].encode(), partition, terms, keys=5)
                assert [record.key.decode() for record in part] == largest(
                    {record.key.decode(): record.value for record in part}, 5)
                records += part
            assert largest({record.key.decode(): record.value for record in records}, 5) == largest(scores, 5)
            assert client.one(LIST_VALUES, b"/", b"x", page=(0, 1024, 0, 1, 1)).status == 400


class TestClusters:
    def test_listings_survive_the_end_of_a_node(self, cluster):
        nodes = cluster.start_in_step()
        chance = random.Random(1)
        scores = {f"player{i}": str(chance.randrange(-10_000, 10_000)) for i in range(2_000)}
        fill(nodes[0], "/v1/maps/scores", scores)
        cluster.kill(nodes[1])
        for node in (nodes[0], nodes[2]):
            def first(node=node):
                answer = node.call("GET", "/v1/maps/scores?order=-value&limit=10")
                return answer.status == 200 and list(shown(answer)) == largest(scores, 10)

            until(first, "the largest numbers on each node that is left")
            assert all_pages(node, "/v1/maps/scores?order=key&read=committed") == sorted(scores)
            # Until the failover, a survivor may lack the last writes that the other two have acknowledged.
            until(lambda node=node: all_pages(node, "/v1/maps/scores?order=key") == sorted(scores), "a complete copy")
            found = {item["key"]: item["value"] for item in all_pages(node, "/v1/maps/scores?values=true")}
            assert found == scores
