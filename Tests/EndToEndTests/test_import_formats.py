"""`kvd import` of tables, and of the dumps of other databases."""

import base64
import json

import pytest

from commands import Commands
from test_export_import import BINARY_TYPE, JSON, TEXT, contents, values

ENTRIES = [('a/"]}\\', b"old"), ("empty", b""), ("binary", b"\xff\0"), ('a/"]}\\', "café".encode())]


@pytest.fixture
def load(node, space):
    """Imports text, and returns the messages."""
    def load(text, *options, code=0):
        return Commands(node).error("import", "--map", space, *options, input=text.encode(), code=code)

    return load


def encoded(data):
    return base64.b64encode(data).decode()


def consul(entries, flags=0):
    return [{"key": key, "flags": flags, "value": encoded(value)} for key, value in entries]


def etcd(entries, **fields):
    kvs = [{"key": encoded(key.encode()), "create_revision": 2, "mod_revision": 2, "version": 1, **fields}
           | ({"value": encoded(value)} if value else {}) for key, value in entries]
    return {"header": {"cluster_id": 2**64 - 1, "revision": 5}, "kvs": kvs, "count": len(kvs)}


@pytest.mark.parametrize("indent", [None, "\t"])
@pytest.mark.parametrize("dump", [consul, etcd])
def test_dumps_are_detected_and_decoded(load, node, space, dump, indent):
    assert load(json.dumps(dump(ENTRIES), indent=indent)) == load(json.dumps(dump([]))) == ""
    assert contents(node, space) == {
        'a/"]}\\': ("café".encode(), TEXT), "empty": (b"", TEXT), "binary": (b"\xff\0", BINARY_TYPE)}


@pytest.mark.parametrize("text, options, message", [
    ("u1\tDoe, John\n", ["--columns", "key,value"], "--delimiter"),
    ('key\tvalue\na\t"To be\nb\tplain\nc\t27"\n', [], "--format copy"),
    ("key,value \nk,  x\n", [], "ignoring blanks"),
    ("id,name ,note\n1,  x,y\n", ["--key", "id"], "ignoring blanks"),
    ("key;value\n# note\n#fff,white\n#000\n", [], "line 3: ignoring lines that start with #"),
    ("key|value\na|C:\\\\tmp\n", [], "--format copy"),
    ("key,value\na,\\N\n", [], "--format copy"),
    (json.dumps([entry | {"namespace": "n"} for entry in consul(ENTRIES)]), [], '"namespace"'),
    ('id,a,b\n1,,""\n', ["--key", "id"], "NULL"),
    (json.dumps(etcd([("a", b""), ("b", b"")])), [], "--keys-only")], ids=range(10))
def test_a_guess_that_may_alter_a_value_is_reported_once(load, text, options, message):
    assert load(text, *options).count(message) == 1


def test_the_delimiter_can_be_chosen(load, node, space):
    assert load("u1\tDoe, John\n", "--columns", "key,value", "--delimiter", "tab") == ""
    assert values(node, space) == {"u1": "Doe, John"}
    assert "one ASCII character" in load("", "--delimiter", ";;", code=64)


@pytest.mark.extended
def test_elements_may_span_reads(load, node, space):
    expected = {f"k{number}": "x" * 997 * number for number in range(40)}
    load(json.dumps(etcd((key, value.encode()) for key, value in expected.items())))
    assert values(node, space) == expected


@pytest.mark.parametrize("text, code, message", [
    (json.dumps(consul(ENTRIES, flags=2**63)), 0, "flags"), (json.dumps(etcd(ENTRIES, lease=7)), 0, "leases"),
    (json.dumps(etcd(ENTRIES) | {"more": True}), 0, "--limit"), (json.dumps(consul(ENTRIES))[:-1], 1, "truncated"),
    (json.dumps(etcd(ENTRIES))[:-40], 1, "truncated"), ("[]}", 1, "invalid JSON"),
    ('[{"key":"k","flags":0,"value":"*"}]', 1, "element 1: the value is not valid base64"),
    (json.dumps(consul(ENTRIES) + [{"key": "k", "Value": "dg=="}]), 1, '"value" is missing')], ids=range(8))
def test_what_a_dump_loses_is_reported_once(load, text, code, message):
    assert load(text, code=code).count(message) == 1


def test_a_dump_that_was_converted_to_lines_needs_its_format(load, node, space):
    line = json.dumps(consul([("k", b"v")])[0])
    assert "--format consul" in load(line)
    assert load(line, "--format", "consul") == "" and values(node, space) == {"k": "v"}


def test_the_text_format_of_copy(load, node, space):
    text = "key\tvalue\na\t" + r"C:\\tmp\n\t\101\x42\\N" + '\nb\t"q" \nc\t\n'
    assert "--format copy" in load(text) and "--format copy" in load('key\tvalue\nb\t"q"\n')
    assert "line 5: the value is missing" in load(text + "null\t\\N\n\\.\n", "--format", "copy", code=1)
    assert values(node, space) == {"a": "C:\\tmp\n\tAB\\N", "b": '"q" ', "c": ""}


def test_apostrophes_are_data_in_files_that_are_not_exports(load, node, space):
    assert "--spreadsheet" in load("key,value\na,'90s\n")
    assert load("key,value\nb,'007\n", "--spreadsheet") == load("key,value\nc,'007\n", "--raw") == ""
    assert values(node, space) == {"a": "'90s", "b": "007", "c": "'007"}


@pytest.mark.parametrize("text, options, value", [
    ('"ID";"a ""b""";ttl\n7;"x\ny";007\n', [], r'{"ID":"7","a \"b\"":"x\ny","ttl":"007"}'),
    ('id,"a\r\nb"\r\n7,x\r\n', [], r'{"id":"7","a\r\nb":"x"}'),
    ('"a\nb";id\nx;7\n', [], r'{"a\nb":"x","id":"7"}'),
    ("id|a\n7|x\\|\\n\ty\n", ["--format", "copy", "--delimiter", "|"], r'{"id":"7","a":"x|\n\ty"}'),
    ("x,7,\n", ["--columns=-,id,note"], '{"id":"7","note":""}'),
    ("7\t\\N\n", ["--format", "copy", "--columns", "id,note"], '{"id":"7","note":null}'),
    ('{"id": 7, "price": 1.50}\n', [], '{"id": 7, "price": 1.50}'),
    ('[{"id":"7",\n"map":[1]}]', [], '{"id":"7",\n"map":[1]}')], ids=range(8))
def test_the_rows_of_a_table_are_stored_as_json(load, node, space, text, options, value):
    assert load(text, "--key", "id", *options) == ""
    assert contents(node, space) == {"7": (value.encode(), JSON)}


@pytest.mark.parametrize("text, message", [
    ("a,b\n1,2\n", 'the column "id"'), ("id,a,a\n1,2,3\n", "two columns"), ("id,a\n1\n", "expected 2 cells"),
    ('"title\nid,a\n1\n', "line 3: expected"), ('id,"a\nb"\n1\n', "line 3: expected"),
    ("id,a\n,2\n", "key is missing"), ('{"a":1}', '"id" is missing')])
def test_invalid_tables_are_explained(load, text, message):
    assert message in load(text, "--key", "id", code=1)
