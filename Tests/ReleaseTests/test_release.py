"""What `make release` makes of the binary that is under test, used as by somebody who has downloaded it."""

import os
import shutil
import subprocess
import sys

import pytest
import yaml
from helm_python.chart import Chart

from manual import edited
from node import BINARY, ROOT, Node
from quick_start import assert_prints, blocks

pytestmark = pytest.mark.timeout(300)


def run(*words, cwd):
    return subprocess.run(words, cwd=cwd, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def release(folder, tag):
    return subprocess.run(["make", "release", f"KVD_BINARY={BINARY}", f"DIST={folder}", f"TAG={tag}"], cwd=ROOT,
                          stdin=subprocess.DEVNULL, capture_output=True, text=True)


@pytest.fixture(scope="module")
def version():
    return run(BINARY, "--version", cwd=ROOT)


@pytest.fixture(scope="module")
def dist(tmp_path_factory, version):
    folder = tmp_path_factory.mktemp("dist")
    done = release(folder, f"v{version}")
    assert done.returncode == 0, done.stdout + done.stderr
    return folder


def test_every_file_is_there_with_its_checksum(dist, version):
    machine = run("dpkg", "--print-architecture", cwd=dist)
    names = {f"kvd-{version}-linux-{machine}.tar.gz", f"kvd_{version}_{machine}.deb", f"kvd-{version}.tgz",
             f"kvd-dbgsym_{version}_{machine}.deb", f"kvd-{version}-openapi.yaml",
             f"kvd-{version}-py3-none-any.whl", f"kvd-client-{version}.tgz"}
    assert set(os.listdir(dist)) == names | {"SHA256SUMS"}
    assert set(run("sha256sum", "--check", "SHA256SUMS", cwd=dist).splitlines()) == {f"{name}: OK" for name in names}
    assert yaml.safe_load((dist / f"kvd-{version}-openapi.yaml").read_text())["info"]["version"] == version


def test_the_unpacked_binary_serves_outside_the_checkout(dist, tmp_path, monkeypatch):
    archive, = dist.glob("*.tar.gz")
    run("tar", "--extract", "--file", archive, "--strip-components=1", cwd=tmp_path)
    binary = tmp_path / "bin/kvd"
    assert (tmp_path / "share/doc/kvd/licences/kvd").exists() and (tmp_path / "share/man/man1/kvd.1").exists()
    assert (tmp_path / "share/doc/kvd/docs/runbook.md").exists()
    sections = run("readelf", "--sections", "--wide", binary, cwd=tmp_path)
    assert ".text" in sections and ".symtab" not in sections and ".debug_info" not in sections
    libraries = run("ldd", binary, cwd=tmp_path)
    assert "swift" not in libraries and str(ROOT) not in libraries, libraries
    monkeypatch.chdir(tmp_path)
    node = Node(binary=binary, memory="64MiB")
    try:
        run(binary, "set", f"{node.url}/greeting", "hello", cwd=tmp_path)
        assert node.call("GET", "/greeting").body == b"hello"
        page = node.call("GET", "/", headers={"Accept": "text/html,application/xhtml+xml"})
        assert page.body.startswith(b"<!doctype html>")
    finally:
        node.stop()


@pytest.fixture
def server():
    node = Node(memory="64MiB")
    yield node
    node.stop()


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_the_python_library_installs_and_runs_its_quick_start(dist, server, tmp_path, monkeypatch, source):
    monkeypatch.delenv("PYTHONPATH", raising=False)
    wheel, = dist.glob("*.whl")
    run(sys.executable, "-m", "venv", "venv", cwd=tmp_path)
    run("venv/bin/pip", "install", "--quiet", "--disable-pip-version-check",
        wheel if source == "wheel" else f"kvd @ git+file://localhost{ROOT}#subdirectory=Clients/python", cwd=tmp_path)
    assert list(tmp_path.glob("venv/lib/*/site-packages/kvd/py.typed"))
    assert_prints(blocks("docs/python.md", "python")[0], tmp_path / "venv/bin/python", tmp_path / "app.py", server)


def test_the_readme_finds_kvd_and_installs_the_libraries_in_the_order_given(server, tmp_path):
    (tmp_path / "kvd").symlink_to(BINARY)
    assert server.call("PUT", "/greeting", "hello, world").status == 201
    script = edited("".join(blocks("README.md", "sh")), "$PWD/.build/release", str(tmp_path)) + "pwd"
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    environment |= {"KVD_NODE": server.url, "TMPDIR": str(tmp_path), "npm_config_offline": "true"}
    # Errors on the left of `&&` do not end a script.
    printed = subprocess.run(["bash", "-ec", script.replace(" && ", "; ")], cwd=ROOT, env=environment, check=True,
                             stdout=subprocess.PIPE, text=True).stdout
    assert printed.startswith("hello, world") and "active, goose" in printed
    scratch = tmp_path / printed.splitlines()[-1]
    for language, command, name in ("python", scratch / "venv/bin/python", "app.py"), ("js", "node", "app.mjs"):
        assert_prints(blocks("README.md", language)[0], command, scratch / name, server, env=environment)


def test_the_node_library_installs_and_runs_its_quick_start(dist, server, tmp_path, version):
    (tmp_path / "package.json").write_text("{}")
    run("npm", "install", "--offline", "--no-audit", "--cache", "cache", dist / f"kvd-client-{version}.tgz",
        cwd=tmp_path)
    assert_prints(blocks("docs/node.md", "js")[0], "node", tmp_path / "app.mjs", server)
    assert run("node", "--print", 'require("kvd-client").Client.name', cwd=tmp_path) == "Client"
    run(ROOT / ".ci/install", "node", cwd=tmp_path)
    shutil.copytree(ROOT / ".build/node-types", tmp_path / "node_modules/@types")
    for name in ("typed.cts", "typed.mts"):
        shutil.copy(ROOT / "Tests/ReleaseTests/typed.ts", tmp_path / name)
    done = subprocess.run(["tsc", "--strict", "--noEmit", "--target", "es2022", "--module", "node16", "typed.cts",
                           "typed.mts"], cwd=tmp_path, capture_output=True, text=True)
    # Debian's declarations of Node's API have errors of their own.
    assert [line for line in done.stdout.splitlines() if line.startswith(("typed", "node_modules/kvd", "error"))] == []


def test_helm_renders_the_chart(dist, version):
    with Chart.load(dist / f"kvd-{version}.tgz") as chart:
        assert f"kvd:{version}" in "".join(chart.render({}, name="kvd", namespace="shop").values())


def test_a_tag_of_another_version_is_refused(tmp_path):
    done = release(tmp_path, "v0.0.1")
    assert done.returncode != 0 and "the tag is v0.0.1" in done.stderr and os.listdir(tmp_path) == []
