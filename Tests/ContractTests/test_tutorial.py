"""The tutorial of the client library: its programs compile, and they and its commands do what the text says."""

import os
import re
import subprocess

import pytest
from test_readme import examples, mismatch

from node import ROOT, until

CATALOGUE = ROOT / "Sources/KVClient/KVClient.docc"
CODE = CATALOGUE / "Tutorials/Code"
MODULES = ("KVClient", "KVClientCore", "Wire", "Logging", "CXXHash")


@pytest.fixture
def compiled(programs, start, tmp_path):
    """Compiles a program of the tutorial, for a node of its own, and starts it."""
    node = start()
    running = []

    def compiled(name):
        source, program = tmp_path / "main.swift", tmp_path / f"{name}.program"
        address = "{}:{}".format(*node.peer_address)
        source.write_text((CODE / f"{name}.swift").read_text().replace("127.0.0.1:3100", address))
        objects = [path for module in MODULES for path in (programs / f"{module}.build").glob("*.o")]
        subprocess.run(
            [os.environ.get("SWIFT", "swift") + "c", "-swift-version", "6", "-warnings-as-errors",
             "-I", programs / "Modules", "-I", ROOT / "Sources/CXXHash/include",
             "-Xcc", f"-fmodule-map-file={programs}/CXXHash.build/module.modulemap",
             source, *objects, "-o", program], check=True, timeout=60)
        running.append(subprocess.Popen(["stdbuf", "-oL", program], stdout=subprocess.PIPE, text=True))
        return running[-1]

    compiled.node = node
    yield compiled
    for process in running:
        process.kill()
        process.communicate(timeout=10)


def run_commands(name, node):
    """Runs the commands of a terminal in the tutorial, which print what it shows."""
    commands = examples(f"```console\n{(CODE / name).read_text()}```")
    assert commands
    wrong = [text for command, promised in commands if (text := mismatch(command, promised, node))]
    assert not wrong, "\n".join(wrong)


@pytest.mark.extended
def test_what_the_reader_does_step_by_step(compiled):
    assert compiled("cinema-1").communicate(timeout=30)[0] == "Connected\n"
    assert compiled("cinema-2").communicate(timeout=30)[0] == "Metropolis 2\n"
    run_commands("cinema-read.txt", compiled.node)
    assert compiled("cinema-3").communicate(timeout=30)[0] == "Friday's show is there already\nMetropolis 2\n"

    program = compiled("cinema-4")
    lines = [program.stdout.readline() for _ in range(2)]
    assert lines[1] == "friday Metropolis []\n"
    run_commands("cinema-change.txt", compiled.node)
    assert program.stdout.readline() == "friday Sunrise []\n"

    programs = [compiled("cinema-5"), compiled("cinema-5")]
    for program in programs:
        assert [program.stdout.readline() for _ in range(2)][1] == "friday Sunrise []\n"
    path = "/v1/maps/shows/nothing?send=book"
    until(lambda: compiled.node.call("POST", path, "Ada").status == 404, "a worker")
    run_commands("cinema-book.txt", compiled.node)
    for program in programs:
        assert 'friday Sunrise ["Ada", "Grace"]\n' in iter(program.stdout.readline, "")


def test_each_file_is_in_the_tutorial():
    text = (CATALOGUE / "Tutorials/Cinema.tutorial").read_text()
    assert set(re.findall(r'file: "(.*?)"', text)) == {path.name for path in CODE.iterdir()}
    assert len(re.findall(r"@Step ", text)) > 8


def test_the_package_is_that_of_the_article():
    """Which a test of its own builds."""
    manifest = re.search(r"```swift\n(.*?)```", (ROOT / "docs/client.md").read_text(), re.DOTALL)[1]
    assert (CODE / "cinema-package.swift").read_text() == manifest.replace('"app"', '"cinema"')
