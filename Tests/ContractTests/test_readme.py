"""The console examples of README.md and of the pages under docs/ do what they show: each line that begins with `$` is
run, and prints what stands below it."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest

import leftovers
from manual import edited
from node import BINARY, free_port, own_cluster

ROOT = Path(__file__).resolve().parents[2]
PAGES = {
    str(path.relative_to(ROOT)): path.read_text()
    for path in [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md"))]
}
# The epoch in the revisions that the pages show. That of a cluster begins with the time of its founding.
EPOCH = "244694400"
# What the commands of the examples are here.
COMMANDS = f"""
curl() {{ command curl -sS --max-time 20 "$@"; }}
kvd() {{ {shlex.quote(str(BINARY))} "$@"; }}
"""


def examples(text):
    """The commands of all console blocks, each with the output that the page promises. A command whose line ends with a
    backslash goes on in the next line."""
    found = []
    for block in re.findall(r"^```console\n(.*?)^```$", text, re.DOTALL | re.MULTILINE):
        for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            found.append(re.fullmatch(r"((?:[^\n]*\\\n)*[^\n]*)\n(.*)", part, re.DOTALL).groups())
    return found


def mismatch(command, promised, node):
    """What a command printed, if that isn't what was promised; `…` stands for anything within a line."""
    line = command
    for address, own in ("localhost:3000", node.address), ("localhost:3100", node.peer_address):
        line = line.replace(address, "%s:%d" % own)
    result = subprocess.run(["bash", "-c", COMMANDS + line], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                            timeout=30, env={**os.environ, "KVD_HTTP": node.url})
    printed = result.stdout.replace("\r\n", "\n").replace("\r", "") + result.stderr
    pattern = ".*".join(re.escape(piece) for piece in promised.rstrip("\n").split("…"))
    return None if re.fullmatch(pattern, printed.rstrip("\n")) else f"$ {command}\n{printed}"


@pytest.mark.parametrize("page", [name for name, text in PAGES.items() if "```console" in text])
def test_a_page_prints_what_it_shows(start, page):
    node = start()
    text = PAGES[page].replace(EPOCH, str(node.call("GET", "/v1/ring?key=greeting").json()["epoch"]))
    found = examples(text)
    # No command stands elsewhere, where it would go untested.
    assert len(found) == len(re.findall(r"^\$ ", text, re.MULTILINE)) > 0
    wrong = [text for command, promised in found if (text := mismatch(command, promised, node))]
    assert not wrong, "\n".join(wrong)


def test_the_cluster_of_the_manual_survives_a_kill_and_then_stops(tmp_path):
    [script] = re.findall(r"^```sh\n(.*?)^```$", PAGES["docs/cluster.md"], re.DOTALL | re.MULTILINE)
    # Other tests run at the same time, so the nodes get free ports and a cluster name of their own.
    http, peer = ([0, *(free_port() for _ in range(3))] for _ in range(2))
    edits = {".build/release/kvd": shlex.quote(str(BINARY)), "--cluster trial": f"--cluster {own_cluster()}",
             ":300$n": ":${http[n]}", ":310$n": ":${peer[n]}", ":3001": f":{http[1]}", ":3003": f":{http[3]}"}
    for old, new in edits.items():
        script = edited(script, old, new)
    ports = f"http=({' '.join(map(str, http))}); peer=({' '.join(map(str, peer))})\n"
    with open(tmp_path / "output", "w") as output:
        subprocess.run(["bash", "-c", ports + script], stdout=output, timeout=60,
                       env={**os.environ, "KVD_CORES": "1", "KVD_MEMORY": "64MiB"})
    assert (tmp_path / "output").read_text() == "still here"
    assert script.endswith("kill $(jobs -p)\n")
    assert leftovers.running_after(10) == {}, "the nodes exit by themselves"


def test_the_examples_are_there():
    topics = ("http", "keys", "maps", "batches", "logs", "watching", "handlers", "guarantees")
    counts = [len(examples(PAGES[f"docs/{topic}.md"])) for topic in topics]
    assert len(examples(PAGES["README.md"])) > 3 and min(counts) >= 3 and sum(counts) > 70


@pytest.mark.parametrize("promised", ["ko", "", "ok\nok", "o…x"])
def test_a_wrong_promise_is_found(node, promised):
    command = "curl http://localhost:3000/livez"
    assert mismatch(command, "o…\n", node) is None
    assert mismatch(command, promised, node) == "$ curl http://localhost:3000/livez\nok\n"
