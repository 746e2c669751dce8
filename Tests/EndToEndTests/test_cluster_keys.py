"""The keys of a running cluster."""

import pytest

from node import run_kvd, until
from replaced import Replaced


@pytest.mark.timeout(400)
@pytest.mark.extended
def test_are_introduced_and_replaced_while_it_serves(io, tmp_path):
    with Replaced(io, tmp_path) as nodes:
        nodes.found(3, "none")
        for keys in (["none", "old"], ["old", "none"], ["old", "new"], ["new", "old"], ["new"]):
            nodes.replace_all(*nodes.keys(*keys))
            nodes.check()


def test_a_node_with_another_key_or_none_stays_out(io, tmp_path):
    with Replaced(io, tmp_path) as nodes:
        nodes.found(1, "old", "new")
        for word in ("other", "none"):
            nodes.start(*nodes.keys(word))
            until(lambda: [event for event in nodes.nodes[-1].events if "different key" in event["message"]],
                  "it waits")
            nodes.kill(nodes.nodes.pop())
        nodes.start(*nodes.keys("new", "old"))
        nodes.until_one()


def test_too_many_are_refused(tmp_path):
    (tmp_path / "key").write_text("0123456789abcdef")
    refused = run_kvd("serve", "--cluster-key-file", ",".join([str(tmp_path / "key")] * 9))
    assert refused.returncode == 64 and "up to 8 keys" in refused.stderr
