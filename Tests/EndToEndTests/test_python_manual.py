"""The programs of docs/python.md print what the page says, and the library's types catch mistakes."""

import os
import re
import subprocess
import sys

import pytest

from node import ROOT
from python_client import address

PROGRAMS = re.findall(r"^```python\n(.*?)^```$", (ROOT / "docs/python.md").read_text(), re.DOTALL | re.MULTILINE)
SOURCE = str(ROOT / "Clients/python/src")
# Strict mypy reports a comment that ignores no error.
TYPES = """
from typing import assert_type
import kvd

async def main(blocking: kvd.Client, asynchronous: kvd.AsyncClient) -> None:
    text, data = blocking.map("m", kvd.TEXT), asynchronous.map("m", kvd.BYTES)
    assert_type(text.get("k"), str | None)
    assert_type(await data.get_many(["k"]), dict[str, bytes])
    assert_type(next(text.items()), tuple[str, str])
    assert_type(await anext(asynchronous.log("l", kvd.TEXT).messages()), kvd.Message[str])
    assert_type(blocking.log("l", kvd.TEXT).queue("g").take(), list[kvd.Job[str]])
    assert_type(await (await asynchronous.log("l").queue("g").take())[0].done(), bool)
    assert_type(text.get_or_compute("k", lambda: ""), str)
    text.set("k", b"")  # type: ignore[arg-type]
    text.get("k", reed="local")  # type: ignore[call-arg]
    await text.delete("k")  # type: ignore[misc]
    data.delete("k")  # type: ignore[unused-coroutine]
"""


@pytest.mark.parametrize("program", PROGRAMS, ids=range(len(PROGRAMS)))
def test_a_program_prints_what_its_comments_say(node, program):
    result = subprocess.run([sys.executable, "-Werror", "-c", program.replace("localhost:3000", address(node))],
                            env={**os.environ, "PYTHONPATH": SOURCE}, capture_output=True, text=True, timeout=60)
    assert (result.returncode, result.stderr) == (0, "")
    assert result.stdout.splitlines() == re.findall(r"# prints: (.*)", program) != []


@pytest.mark.extended
def test_type_checkers_see_the_results_of_both_apis(tmp_path):
    for index, program in enumerate([TYPES, *PROGRAMS]):
        (tmp_path / f"program{index}.py").write_text(program)
    result = subprocess.run([sys.executable, "-m", "mypy", "--strict", "."], cwd=tmp_path,
                            env={**os.environ, "MYPYPATH": SOURCE}, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout
