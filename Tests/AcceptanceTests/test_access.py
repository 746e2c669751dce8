"""Nodes with tokens next to released nodes, which have none."""

import pytest

from replaced import Replaced

TOKEN = "a-token-for-all-maps-0123456789"


@pytest.mark.timeout(400)
@pytest.mark.parametrize("keys", [["none"], ["old"]])
def test_nodes_with_tokens_replace_released_ones(io, tmp_path, keys, released):
    tokens = tmp_path / "tokens"
    tokens.write_text(f"admin {TOKEN}\n")
    with Replaced(io, tmp_path) as nodes:
        nodes.found(3, *(key for key in keys if key != "none"), binary=released)
        # Released nodes ignore the field.
        nodes.fields = {"Authorization": f"Bearer {TOKEN}"}
        words = nodes.keys(*keys, *(["new"] if keys == ["none"] else []))
        nodes.replace_all("--token-file", str(tokens), *words, each=nodes.check)
        assert all(node.call("GET", "/kept-1").status == 401 for node in nodes.nodes)
