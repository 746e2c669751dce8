"""Requests as ordinary serializers write them: null for absent fields, floats for integers, capitalized booleans."""

import json

import pytest

JSON = {"Content-Type": "application/json; charset=UTF-8"}
OPTIONAL = ["map", "base64", "by", "min", "max", "ttl", "renew", "if-match", "if-none-match", "w", "read"]


@pytest.fixture
def log(space):
    return f"/v1/logs/{space}"


def batch(node, body, query=""):
    response = node.call("POST", "/v1/batch" + query, body if isinstance(body, str | bytes) else json.dumps(body), JSON)
    assert response.status == 200, response.body
    return response.json()


@pytest.mark.parametrize("text, number", [
    ("2.0", 2), ("1e3", 1000), ("1.5E+1", 15), ("-20e-1", -2), ("-0.0", 0), ("0e999", 0),
    ("9007199254740993.0", 2**53 + 1), ("9.223372036854775807e18", 2**63 - 1), ("-9223372036854775808.0", -2**63)])
def test_whole_numbers_are_exact_in_any_notation(node, key, text, number):
    assert int(node.call("POST", f"{key}?op=incr&by={text.replace('+', '%2B')}").body) == number
    assert int(batch(node, f'[{{"op":"incr","key":"{key}","by":{text}}}]')[0]["value"]) == number


@pytest.mark.parametrize("text", ["1.5", "1e-1", "1e19", "9223372036854775808.0", "1e99999999999999999999", "1.", ".0",
                                  "1e", "e1", "1.0.0", "-", "0x1", "NaN"])
def test_other_numbers_are_refused(node, key, text):
    node.call("POST", f"{key}?op=incr&by={text}").problem(400)
    node.call("POST", "/v1/batch", f'[{{"op":"incr","key":"k","by":{text}}}]').problem(400)


@pytest.mark.parametrize("method, target, status", [
    ("PUT", "{key}?ttl=3.6e3&renew=False&w=1.0&timeout=0.5", 200), ("GET", "{key}?redirect=True&wait=30.0", 200),
    ("GET", "{key}?touch=60.0", 200), ("POST", "{key}?op=incr&min=0.0&max=1e1&answer=reply", 200),
    ("POST", "{key}?op=append&by=1&answer=reply", 200), ("POST", "{key}?op=touch&ttl=1h&by=1&answer=reply", 200),
    ("POST", "{key}?send=t&by=1&renew=true&answer=none", 202), ("GET", "/v1/maps/m?handle=t&limit=1000", 204),
    ("GET", "/v1/maps/m?values=TRUE&limit=1e2", 200), ("GET", "/v1/maps?limit=10.0", 200),
    ("GET", "/v1/logs?limit=10.0", 200), ("GET", "/v1/lost?limit=10.0", 200),
    ("GET", "/v1/logs/l?from=1.0&limit=1e1&wait=0.001", 200), ("GET", "/v1/snapshot?partial=False", 200),
    ("POST", "/v1/recover?data=True", 409), ("POST", "/v1/recover?data=False&lost=n9", 409),
    # A forgotten op=incr must not overwrite the counter.
    ("POST", "{key}?by=1", 400), ("POST", "{key}?op=append&by=2", 400), ("POST", "{key}?answer=ack", 400),
    ("PUT", "{key}?ttl=0.0001", 400), ("PUT", "{key}?ttl=-1.0", 400), ("PUT", "{key}?ttl=1e13", 400)])
def test_query_parameters(node, key, method, target, status):
    node.call("PUT", key, b"1")
    response = node.call(method, target.format(key=key))
    assert response.status == status, response.body


def test_a_capitalized_boolean_keeps_its_meaning(node, map_path):
    node.call("PUT", f"{map_path}/k?ttl=1.5e3", b"1")
    node.call("PUT", f"{map_path}/k?ttl=9h&renew=False", b"2")
    assert 1_400_000 < int(node.call("GET", f"{map_path}/k").header("kvd-ttl")[:-2]) <= 1_500_000
    assert node.call("GET", f"{map_path}?values=False").json()["keys"] == ["k"]
    assert node.call("GET", f"{map_path}?values=True").json()["keys"][0]["value"] == "2"


@pytest.mark.parametrize("fields", [
    dict.fromkeys(OPTIONAL), {"map": "default", "base64": False, "by": 1.0, "renew": True, "w": 1.0}])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_batch_with_null_or_default_fields(node, key, fields, encoding):
    operations = [{"op": op, "key": key, "value": value, **fields}
                  for op, value in [("put", "1"), ("incr", None), ("get", None), ("put", None), ("get", None),
                                    ("delete", None)]]
    results = batch(node, json.dumps({"atomic": None, "operations": operations}).encode(encoding), "?atomic=False")
    assert [(result["status"], result.get("value")) for result in results] == [
        (201, None), (200, "2"), (200, "2"), (200, None), (200, "null"), (204, None)]


@pytest.mark.parametrize("body", [[], {"operations": []}, {"atomic": True, "operations": None}])
def test_an_empty_batch(node, body):
    assert batch(node, body) == []


def test_null_does_not_hide_a_mistake(node, map_path, log):
    for method, path, body in [
            ("POST", "/v1/batch", [{"op": "get", "key": None}]), ("PUT", map_path, {"tll": None}),
            ("POST", "/v1/batch", [{"op": "get", "key": "k", "tll": None}]), ("PUT", log, {"keep": {"aeg": None}}),
            ("POST", map_path + "?done=1-1-1", {"tll": None})]:
        node.call(method, path, json.dumps(body)).problem(400)


def test_map_settings(node, map_path):
    def put(body):
        return node.call("PUT", map_path, body, JSON).json()["settings"]

    assert put('{"replicas":1.0,"mode":"\\u0061tomic","ttl":1.5,"history":1e6}') == {
        "replicas": 1, "mode": "atomic", "ttl": "1500ms", "history": 1_000_000}
    assert put('{"replicas":null,"mode":null,"ttl":null,"history":null}') == put("{}")


@pytest.mark.parametrize("keep, shown", [
    ('{"messages":1e3,"age":60.0,"bytes":1.0e6}', {"messages": 1000, "age": "1m", "bytes": 1_000_000}),
    ('{"messages":5,"age":null,"bytes":null}', {"messages": 5}), ("null", {}), ("[]", {})])
def test_log_settings(node, log, keep, shown):
    assert node.call("PUT", log, f'\ufeff{{"keep":{keep}}}', JSON).json()["keep"] == shown


@pytest.mark.parametrize("meta", [None, [], {"concern": None}, {"concern": 1.0}])
def test_the_envelope_of_a_message(node, meta):
    assert node.call("POST", "/messages", json.dumps({"data": None, "meta": meta}), JSON).status == 201


@pytest.mark.parametrize("answer, value", [
    ('{"value":"new","status":null,"ttl":null,"base64":null}', b"new"),
    ('{"value":"new","status":200.0,"ttl":"1\\u0068"}', b"new"), ('{"value":null,"status":403}', b"old"),
    ('{"value":null,"status":null}', None)])
def test_the_answer_of_a_worker(node, map_path, answer, value):
    node.call("PUT", f"{map_path}/k", b"old")
    assert node.call("GET", f"{map_path}?handle=t").status == 204
    assert node.call("POST", f"{map_path}/k?send=t&answer=ack").status == 202
    ticket = node.call("GET", f"{map_path}?handle=t&wait=10s").json()["ticket"]
    assert node.call("POST", f"{map_path}?done={ticket}", answer, JSON).status == 204
    stored = node.call("GET", f"{map_path}/k")
    assert (stored.body if stored.status == 200 else None) == value
