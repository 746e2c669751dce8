"""The commands for consumer groups, and the settings of `kvd map` for leases and reads."""

import re

from commands import Commands
from node import until


def test_a_group_is_created_changed_and_deleted(start):
    kvd, group = Commands(start()), ("log", "group", "jobs", "mail")
    kvd("log", "append", "jobs", input=b"a\nb\nc\n")
    assert "no such group" in kvd.error(*group, "--attempts", "2")
    assert "backlog: 2\n" in kvd(*group, "--create", "--from", "2", "--attempts", "2")
    kvd(*group, "--timeout", "1m", "--trim", "on")
    kvd("log", "group", "jobs", "new", "--create", "--from", "now")
    assert re.fullmatch(
        r"GROUP BACKLOG TAKEN OLDEST DEAD TIMEOUT ATTEMPTS TRIM mail 2 0 \d+s 0 1m 2 on new 0 0 - 0 30s 5 off",
        " ".join(kvd("log", "groups", "jobs").split()))
    assert b"cannot be combined" in kvd.run(*group, "--delete", "--create").stderr
    assert kvd(*group, "--delete") == ""
    assert [row["group"] for row in kvd.json("log", "groups", "jobs")] == ["new"]


def test_dead_letters_of_several_pages_are_listed_discarded_and_requeued(start):
    node = start()
    kvd, lines = Commands(node), "".join(f"{number}\n" for number in range(300))
    kvd("log", "group", "jobs", "mail", "--create", "--attempts", "1")
    kvd("log", "append", "jobs", input=lines.encode())
    until(lambda: node.call("POST", "/v1/logs/jobs?group=mail&op=take&limit=256&ttl=1ms").body == b'{"messages":[]}\n'
          and kvd.json("log", "group", "jobs", "mail")[0]["dead"] == 300, "all messages are dead")
    assert kvd("log", "dead", "jobs", "mail") == lines
    assert kvd("log", "discard", "jobs", "mail", "--limit", "297") == "297 dead letters discarded\n"
    assert [row["position"] for row in kvd.json("log", "dead", "jobs", "mail")] == [298, 299, 300]
    assert kvd("log", "requeue", "jobs", "mail", "--limit", "1") == "1 dead letter requeued\n"
    assert kvd.json("log", "requeue", "jobs", "mail") == [{"count": 2}]
    assert kvd("log", "dead", "jobs", "mail") == ""


def test_map_keeps_the_settings_for_leases_and_reads(start):
    kvd = Commands(start())
    kvd("map", "m", "--lease", "on", "--read", "committed", "--cache-control", 'private="a"')
    assert kvd("map", "m", "--ttl", "1m").endswith('lease: on\nread: committed\ncache-control: private="a"\n')
    assert kvd("map", "m", "--lease", "off", "--read", "local", "--cache-control", "default").endswith("history: 0\n")
