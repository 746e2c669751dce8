"""Changing some settings of a map keeps the others, and its keys."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest


def change(node, method, name="m", /, **settings):
    response = node.call(method, f"/v1/maps/{name}", json.dumps(settings).encode())
    assert response.status == 200, response.body
    return response.json()["settings"]


@pytest.mark.parametrize("mode", ["atomic", "cache"])
def test_only_a_request_that_names_a_mode_hides_keys(start, mode):
    node = start()
    change(node, "PUT", mode=mode)
    assert node.call("PUT", "/v1/maps/m/k", b"v").status == 201
    for method in "PUT", "PATCH":
        for settings in {}, {"evict": False}, {"mode": None}:
            assert change(node, method, **settings)["mode"] == mode
    assert node.call("GET", "/v1/maps/m/k").body == b"v"
    change(node, "PATCH", mode="replicated")
    assert node.call("GET", "/v1/maps/m/k").status == 404


def test_a_patch_keeps_what_a_put_resets(start):
    node = start()
    before = change(node, "PUT", mode="checked", ttl="1h", quota=1 << 20)
    assert change(node, "PATCH", evict=False) == before | {"evict": False}
    assert change(node, "PATCH", evict=None) == before
    assert node.call("PATCH", "/v1/maps/m", b'{"ttl":"2h","color":null}').status == 400
    assert change(node, "PATCH") == before
    assert change(node, "PUT") == change(node, "PUT", "new")


def test_concurrent_patches_on_six_nodes_all_take_effect(site):
    nodes = site.start(*range(6), arguments=("--expect", "6"))
    wanted = {"mode": "atomic", "ttl": "1h", "history": 4096, "evict": False, "quota": 1 << 20, "replicas": 2}
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda node, name: change(node, "PATCH", **{name: wanted[name]}), nodes, wanted))
    assert [node.call("GET", "/v1/maps/m").json()["settings"] for node in nodes] == [wanted] * 6
