"""npm builds the Node.js library when it packs a checkout or installs from one."""

import os
import shutil
import subprocess

import pytest

from drivers import NODE_LIBRARY, build_node_library
from node import BINARY, ROOT

pytestmark = pytest.mark.extended
PROGRAM = """
    import { startServer } from "kvd-client/testing";
    const server = await startServer();
    console.log(await (await server.connect()).map().increment("n"));
    await server.stop();"""


@pytest.fixture
def checkout(tmp_path):
    """The library's folder in a fresh clone, on a machine with the type declarations of Node.js."""
    build_node_library()
    folder = tmp_path / "kvd/Clients/node"
    shutil.copytree(NODE_LIBRARY, folder, ignore=shutil.ignore_patterns("dist", "node_modules"))
    shutil.copytree(ROOT / ".build/node-types", folder / "node_modules/@types")
    return folder


def npm(*arguments, cwd):
    return subprocess.run(["npm", *arguments, "--offline", "--no-audit", "--cache", cwd / "cache"], cwd=cwd,
                          capture_output=True, text=True)


@pytest.mark.parametrize("is_packed", [True, False], ids=["tarball", "folder"])
def test_a_checkout_gives_a_working_package(checkout, tmp_path, is_packed):
    source = checkout / npm("pack", cwd=checkout).stdout.split()[-1] if is_packed else checkout
    (tmp_path / "package.json").write_text("{}")
    installed = npm("install", source, cwd=tmp_path)
    done = subprocess.run(["node", "--input-type=module", "-e", PROGRAM], cwd=tmp_path, capture_output=True, text=True,
                          env={**os.environ, "KVD_BINARY": str(BINARY)})
    assert done.stdout == "1\n", installed.stderr + done.stderr


def test_packing_fails_with_the_reason_if_the_library_cannot_be_built(checkout):
    shutil.rmtree(checkout / "src")
    (checkout / "src").mkdir()
    done = npm("pack", cwd=checkout)
    assert done.returncode != 0 and "Cannot build kvd-client" in done.stderr and not list(checkout.glob("*.tgz"))
