"""Requests that are pending while their token changes."""

import pytest

from commands import with_tokens
from http1 import Closed, request
from node import until

READER, WRITER = "r" * 20, "w" * 20


@pytest.mark.extended
@pytest.mark.parametrize("prefixes, continues", [("c- b- a-", True), ("a b", True), ("a-x b-", False)])
def test_only_a_token_that_permits_less_ends_its_requests(start, tmp_path, prefixes, continues):
    node = with_tokens(start, tmp_path, f"read {READER} a- b-")
    with node.connect() as waiting:
        waiting.send(request("GET", "/v1/maps/a-1/k?wait=1m", headers={"Authorization": f"Bearer {READER}"}))
        (tmp_path / "tokens").write_text(f"read {READER} {prefixes}\nwrite {WRITER}")
        until(lambda: node.events_named("--token-file was reloaded"), "the reload")
        if continues:
            until(lambda: node.call("PUT", "/v1/maps/a-1/k", "v", {"Authorization": f"Bearer {WRITER}"}).status == 201,
                  "the write")
            assert waiting.response().body == b"v"
        else:
            with pytest.raises((Closed, ConnectionError)):
                waiting.response()
