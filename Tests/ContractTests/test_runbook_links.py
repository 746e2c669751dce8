"""Every alert and every reason for which a starting node waits leads to an entry of docs/runbook.md."""

import re

from node import ROOT, until
from test_links import anchors

RUNBOOK = ROOT / "docs/runbook.md"


def alerts():
    """The link in each rule's annotations; None if it has none."""
    rules = (ROOT / "docker/grafana/alerts.yaml").read_text().split("- alert: ")[1:]
    return {rule.split()[0]: (link := re.search(r"^ {10}runbook: (.*)", rule, re.MULTILINE)) and link[1]
            for rule in rules}


def messages():
    """The parts of messages that the runbook's tables quote."""
    tables = re.findall(r"^\| message \|.*\n\|-.*\n((?:\|.*\n)+)", RUNBOOK.read_text(), re.MULTILINE)
    return [quote for row in "".join(tables).splitlines() for quote in re.findall("`(.*?)`", row.split("|")[1])]


def swift(path):
    """The source without the line breaks within string literals."""
    return re.sub(r'\\\n *|"\n *\+ "', "", path.read_text())


def test_every_alert_links_to_an_entry():
    entries = {f"docs/runbook.md#{anchor}" for anchor in anchors(RUNBOOK)}
    assert len(alerts()) > 10 and {name: link for name, link in alerts().items() if link not in entries} == {}


def test_a_waiting_node_links_to_an_entry(start):
    def links():
        return re.findall(r"docs/runbook\.md#([\w-]+)", node.call("GET", "/v1/cluster").body.decode())

    node = start("--expect", "2", "--cores", "1", is_ready=False)
    until(links, "the node says why it waits")
    assert set(links()) <= set(anchors(RUNBOOK))


def test_the_list_of_alerts_has_the_same_links():
    rows = re.findall(r"^\| `(Kvd\w+)` \|.*\]\((.*)\) \|$", (ROOT / "docs/monitoring.md").read_text(), re.MULTILINE)
    assert {name: f"docs/{link}" for name, link in rows} == alerts()


def test_every_reason_to_wait_has_a_row():
    source = swift(ROOT / "Sources/Topology/View/Waiting.swift")
    declared = re.findall(r"^  case (\w+)", source, re.MULTILINE)
    cases = re.findall(r"^    case \.(\w+)(.*?)(?=^    case |^    })", source, re.DOTALL | re.MULTILINE)
    quotes = messages()
    explained = {name for name, text in cases if any(quote in text for quote in quotes)}
    assert len(declared) > 10 and set(declared) - explained == set()


def test_the_quoted_messages_exist():
    sources = "".join(map(swift, (ROOT / "Sources").rglob("*.swift")))
    assert [quote for quote in messages() if quote not in sources] == []
