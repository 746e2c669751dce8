"""The Python library together with features of the language and its runtime."""

import enum

import pytest

import kvd
from python_client import address


@pytest.fixture
def kv(node):
    with kvd.Client(address(node)) as kv:
        yield kv


def test_a_member_of_a_string_enum_stands_for_its_value(kv, space):
    Name = enum.Enum("Name", {"MAP": space, "KEY": "key"}, type=str)
    values = kv.map(Name.MAP, kvd.TEXT)
    values.set_many({Name.KEY: Name.KEY})
    assert values.get(Name.KEY) == kv.map(space, kvd.TEXT).get("key") == "key"
