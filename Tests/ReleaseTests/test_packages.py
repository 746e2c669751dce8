"""The Debian package and `make install`, each in a bare Debian 12 and a bare Debian 13."""

import gzip
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import debian
from node import BINARY, ROOT, until
from repository import published

# The first test on a machine makes the systems.
pytestmark = pytest.mark.timeout(300)

LICENCES = {"kvd", "swift", "liburing", "libsodium", "libxxhash", "swift-argument-parser-LICENSE", "swift-log-LICENSE",
            "hdrhistogram-swift-LICENSE", "swift-numerics-LICENSE"}


def run(*words):
    done = subprocess.run([str(word) for word in words], cwd=ROOT, stdin=subprocess.DEVNULL, capture_output=True,
                          text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """A folder with what `make deb` makes of the binary that is under test: kvd.deb, the same with a later version as
    later.deb, and symbols.deb."""
    folder = tmp_path_factory.mktemp("packages")
    said = run("make", "deb", f"KVD_BINARY={BINARY}")
    symbols, package = sorted(Path(word) for word in said.split() if word.endswith(".deb"))
    (folder / "symbols.deb").write_bytes(symbols.read_bytes())
    (folder / "kvd.deb").write_bytes(package.read_bytes())
    run("dpkg-deb", "--raw-extract", package, folder / "later")
    control = folder / "later/DEBIAN/control"
    control.write_text(control.read_text().replace("\nVersion: ", "\nVersion: 9."))
    run("dpkg-deb", "-Znone", "--build", folder / "later", folder / "later.deb")
    return folder


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """The folder that `make install` makes for /usr/local."""
    folder = tmp_path_factory.mktemp("installed")
    run("make", "install", f"DESTDIR={folder}", f"KVD_BINARY={BINARY}")
    return folder / "usr/local"


@pytest.fixture(scope="module")
def folders():
    """Those of all releases, made at the same time."""
    with ThreadPoolExecutor() as pool:
        return list(pool.map(debian.folder, debian.RELEASES))


@pytest.fixture(scope="module", params=debian.RELEASES)
def release(request):
    if refusal := debian.refusal():
        pytest.skip(f"this machine runs no other Debian ({refusal})")
    request.getfixturevalue("folders")
    return request.param


@pytest.fixture
def boot(release):
    """Starts a system with these folders in it."""
    systems = []

    def boot(shared):
        systems.append(debian.Booted(release, shared))
        return systems[-1]

    yield boot
    for system in systems:
        system.stop()


# A node that is started by hand, and what it answers.
RESPONSE = """
  kvd --memory 64MiB 2>/dev/null &
  until kvd get http://127.0.0.1:3000/readyz >/dev/null 2>&1; do sleep 0.1; done
  kvd set greeting hello
  echo "response: $(kvd get greeting)"
  kill $!
  wait $!
"""


def test_the_package_in_a_container_without_systemd(release, packages):
    said = debian.run(release, f"""
      dpkg --purge systemd
      apt-get install --yes /packages/kvd.deb
      {RESPONSE}
      apt-get purge --yes kvd
      find / -xdev -name '*kvd*' -not -path '/packages/*'
    """, {"/packages": packages})
    assert "response: hello" in said
    assert "\n/" not in said.split("Purging configuration files for kvd")[1], f"something is left: {said}"


def test_what_make_install_copies(release, installed):
    assert "response: hello" in debian.run(release, RESPONSE, {"/usr/local": installed})


def test_the_unit_has_no_mistakes(boot, installed):
    system = boot({"/usr/local": installed})
    assert system.run("systemd-analyze verify --man=no kvd.service") == ""


def wait_for_node(system):
    until(lambda: "ok" in system.run("kvd get http://127.0.0.1:3000/readyz", check=False), "the node is ready", 20, 0.1)


def test_the_service_of_make_install(boot, installed):
    system = boot({"/usr/local": installed})
    assert system.run("systemctl start kvd; kvd set key value; systemctl restart kvd; kvd get key") == "value"


def test_the_service_of_the_package(boot, packages):
    system = boot({"/packages": packages})
    system.run("apt-get install --yes /packages/kvd.deb")
    wait_for_node(system)
    assert system.run("stat --format %U /proc/$(pidof kvd)") == "kvd\n"
    assert system.run("kvd set key value; systemctl restart kvd; kvd get key") == "value"


@pytest.mark.parametrize("release", [12], indirect=True)
def test_the_package_warns_until_its_instructions_are_followed(boot, packages):
    system = boot({"/packages": packages})
    warning = "open to the network"
    said = system.run("apt-get install --yes /packages/kvd.deb").replace("\r", "")
    assert warning in said

    def indented(after):
        return "".join(re.findall(r"^  (.*\n)", said.split(after)[1].split("\n\n")[0] + "\n", re.MULTILINE))

    def warns(settings):
        return warning in system.run(f"printf '{settings}' >/etc/default/kvd; dpkg-reconfigure kvd")

    assert not warns(indented("To restrict it"))
    assert warns("KVD_HTTP=127.0.0.1:3000\n")
    assert warning not in system.run(indented("Or require a token") + "dpkg-reconfigure kvd; systemctl restart kvd")
    assert "token" in system.run("! kvd set key value")
    assert system.run("export KVD_TOKEN_FILE=/etc/kvd/tokens; kvd set key value; kvd get key") == "value"


# What these commands do is the same in both releases.
@pytest.mark.parametrize("release", [13], indirect=True)
def test_upgrading_removing_and_installing_again(boot, packages):
    system = boot({"/packages": packages})
    # A second node, and a single copy of each key: what a node has is lost unless it hands it over.
    settings = ["KVD_PEER=127.0.0.1:3100", "KVD_REPLICAS=1", "KVD_MEMORY=64MiB", "KVD_CLUSTER_KEY_FILE=/etc/kvd/key"]
    system.run("apt-get install --yes /packages/kvd.deb; head -c 32 /dev/urandom | base64 >key; "
               "install -D -m 640 -g kvd key /etc/kvd/key")
    system.run(f"printf '%s\\n' {' '.join(settings)} >/etc/default/kvd; systemctl restart kvd")
    system.run("systemd-run --unit other --property EnvironmentFile=/etc/default/kvd "
               "kvd --http 127.0.0.1:3001 --peer 127.0.0.1:3101 --name other")

    def members():
        return system.run("kvd get http://127.0.0.1:3000/v1/cluster", check=False).partition('"members"')[2]

    until(lambda: members().count('"state":"active"') == 2, "two nodes are one cluster", 20, 0.1)
    system.run("for key in $(seq 20); do kvd set $key value-$key; done")
    before = set(system.run("pidof kvd").split())
    system.run("apt-get install --yes /packages/later.deb")
    other = before & set(system.run("pidof kvd").split())
    assert len(other) == 1, "one of two is another process now"
    wait_for_node(system)
    said = system.run("for key in $(seq 20); do kvd get $key; echo; done")
    assert said.split() == [f"value-{key}" for key in range(1, 21)]
    # The settings stay until the package is purged.
    system.run("apt-get remove --yes kvd")
    assert set(system.run("pidof kvd").split()) == other
    system.run("apt-get install --yes /packages/kvd.deb")
    assert system.run("cat /etc/default/kvd").split() == settings
    wait_for_node(system)
    system.run("apt-get purge --yes kvd")
    assert "kvd" not in system.run("ls /etc/default /etc/systemd/system/multi-user.target.wants")


def test_what_belongs_to_the_package(packages, tmp_path):
    run("dpkg-deb", "--extract", packages / "kvd.deb", tmp_path)
    run("dpkg-deb", "--extract", packages / "symbols.deb", tmp_path)
    share = tmp_path / "usr/share"
    assert {path.name.removesuffix(".gz") for path in (share / "doc/kvd/licences").iterdir()} >= LICENCES
    manual = gzip.decompress((share / "man/man1/kvd.1.gz").read_bytes()).decode()
    for words in ["kvd log append", "\\-\\-exit\\-when\\-isolated", "KVD_CLUSTER_KEY_FILE", "an invalid option"]:
        assert words in manual
    assert run("man", "--warnings", "--local-file", share / "man/man1/kvd.1.gz")
    said = run("bash", "-c", f"source {share}/bash-completion/completions/kvd; complete -p kvd")
    assert said.startswith("complete ")
    # The symbols are found by the binary's build id.
    sections = run("readelf", "--sections", "--notes", "--wide", tmp_path / "usr/bin/kvd")
    assert ".symtab" not in sections and ".debug_info" not in sections
    build = sections.split("Build ID: ")[1].split()[0]
    symbols = tmp_path / "usr/lib/debug/.build-id" / build[:2] / f"{build[2:]}.debug"
    assert ".debug_info" in run("readelf", "--sections", "--wide", symbols)


def test_another_swift_package_can_depend_on_this_one(tmp_path):
    """SwiftPM gets what is committed, by a git URL, and finds everything that the manifest names. The other package
    may name its targets like the modules of the server."""
    (tmp_path / "Package.swift").write_text(f"""// swift-tools-version: 6.2
import PackageDescription
let package = Package(
  name: "other",
  dependencies: [.package(url: "file://{published(tmp_path)}", branch: "main")],
  targets: [.executableTarget(name: "Server", dependencies: [.product(name: "KVClient", package: "kvd")])])
""")
    (tmp_path / "Sources/Server").mkdir(parents=True)
    (tmp_path / "Sources/Server/main.swift").write_text("")
    assert "swift-log" in run("swift", "package", "--package-path", tmp_path, "show-dependencies")
