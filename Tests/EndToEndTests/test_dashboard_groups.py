"""Consumer groups in the dashboard."""

import re

import pytest

from browser import browser
from node import until

pytestmark = pytest.mark.extended


def test_the_groups_of_the_chosen_log_are_shown_and_updated(start):
    node = start()
    assert node.call("PUT", "/v1/logs/jobs?group=mail", '{"attempts":1}').status == 201
    node.call("POST", "/v1/logs/jobs?split=lines", "a\nb\nc")
    node.call("POST", "/v1/logs/plain", "a")
    with browser() as page:
        page.open(node.url + "/#logs?log=jobs")
        until(lambda: re.search(r"mail\s*3\s*\d+ s\s*0$", page.text("#groups")), "the backlog", 20)
        node.call("POST", "/v1/logs/jobs?group=mail&op=take&limit=3&ttl=1ms")
        until(lambda: re.search(r"mail\s*0\s*–\s*3$", page.text("#groups")), "the dead letters", 20)
        page.click("#logs a[title=plain]")
        until(lambda: page.run("return document.querySelector('#log-groups').hidden"), "no groups", 20)
