"""The dashboard during an incident: the Top view, the error rate, and many open tabs."""

from urllib.parse import quote

import pytest

from browser import browser
from node import until
from streams import nodes

pytestmark = pytest.mark.extended


def test_the_top_view_shows_keys_as_text_and_links_to_them(start):
    node, key = start(), "<img src=x onerror=alert(1)>&map=#"
    with browser() as page:
        page.open(node.url + "/#top")
        until(lambda: node.call("PUT", "/" + quote(key), "secret") and key in page.text("#top-hot-keys"), "the key", 20)
        assert key in page.text("#top-largest-keys") and "secret" not in page.text("main")
        page.run("document.querySelector('#top-largest-keys a').click()")
        page.find("#value")
        assert page.run("return document.querySelector('#value').value") == "secret"


def test_an_outage_shows_as_errors_and_stalled_partitions():
    with nodes("auto", 3) as ((node, *others), _), browser() as page:
        page.open(node.url)
        until(lambda: page.text("#errors .plot-number") == "0 %", "no errors", 20)
        for other in others:
            other.process.kill()
        until(lambda: node.call("PUT", "/k?timeout=100ms", "v") and page.text("#errors .plot-number") == "100 %",
              "every write fails", 20)
        until(lambda: (page.text("#ring-number"), page.text("#ring-words")) == ("1,024", "stalled"), "the ring", 20)


@pytest.mark.parametrize("kind", ["tab", "window"])
def test_ten_watchers_work_and_miss_no_change(start, kind):
    node = start()
    with browser() as page:
        tabs = []
        for _ in range(10):
            tabs.append(page.new_tab(kind))
            page.open(node.url + "/#keys?watch=true")
            until(lambda: page.text("#list-status") == "Waiting for changes…", "it watches", 20)
        node.call("PUT", "/meanwhile", "v")
        for tab in tabs:
            page.switch_to(tab)
            page.click("h1")
            until(lambda: "meanwhile" in page.text("#list"), "it has caught up", 20)
