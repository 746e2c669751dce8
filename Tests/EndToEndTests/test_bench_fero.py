"""fero's benchmark options in `kvd bench`."""

import json

from commands import Commands, isolated


def test_without_a_node_they_start_a_server():
    done = isolated('"$0" bench -m 10,100,1000 -r 1000 --json; "$0" bench --messages 20 -r 1000 --json')
    reports = [json.loads(line) for line in done.stdout.splitlines()]
    assert [report["valueBytes"] for report in reports] == [10, 100, 1000, 20], done
    assert all(report["servers"] == 1 and report["sacks"]["failed"] == 0 for report in reports)


def test_m_still_uses_a_local_node():
    done = isolated("""
      "$0" --memory 64MiB --cores 1 2>/dev/null &
      until "$0" get readyz >/dev/null 2>&1; do kill -0 $!; done
      "$0" bench -m 10 -r 100 -l 1""")
    assert done.stdout.startswith("http get") and "add -c 1" in done.stderr, done


def test_messages_sets_the_value_size_for_a_selected_node(node):
    kvd = Commands(node)
    kvd("bench", "--messages", "7", "-w", "put", "-k", "1", "-r", "1", "-l", "1")
    assert len(kvd("get", "key-000000000000")) == 7
    assert "either" in kvd.error("bench", "--messages", "7", "-m", "8", code=64)
