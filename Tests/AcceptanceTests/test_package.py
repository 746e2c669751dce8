"""KVClient as its users get it: in a package of their own, which depends on this repository by an address."""

import os
import re
import subprocess

import pytest

from certificates import Authority
from node import ROOT, Node, until
from repository import published

ARTICLE = ROOT / "docs/client.md"
SERVICE = ROOT / "Tests/AcceptanceTests/service.swift"
MANIFEST = """// swift-tools-version: 6.2
import PackageDescription

let package = Package(
  name: "app",
  dependencies: [
    KVD,
    .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
    .package(url: "https://github.com/apple/swift-metrics", from: "2.13.0"),
    .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
  ],
  targets: [
    .executableTarget(
      name: "app",
      dependencies: [
        .product(name: "KVClient", package: "kvd"), .product(name: "Logging", package: "swift-log"),
        .product(name: "MetricsTestKit", package: "swift-metrics"),
        .product(name: "ServiceLifecycle", package: "swift-service-lifecycle"),
      ])
  ]
)
"""
# What only the server needs. KVD_OWN_XXH3 hides the only header of another package that the client would use.
SERVER = ("Basics", "CDashboard", "CIOUring", "CSodium", "CommandSupport", "Commands", "ControlPlane", "Endpoints",
          "Engine", "Reactor", "Server", "ServerWire", "Topology", "kvd")
# What needs OpenSSL.
TLS = {"COpenSSL.build", "TLS.build"}
# What comes only with the traits that ask for it, and the dependencies of that.
OPTIONAL = {"swift-async-algorithms", "swift-collections", "swift-metrics", "swift-service-lifecycle"}


@pytest.fixture
def node():
    node = Node()
    yield node
    node.stop()


def examples():
    """The Swift examples of the article, in their order."""
    return re.findall(r"```swift\n(.*?)```", ARTICLE.read_text(), re.DOTALL)


def build(folder, manifest, program, node):
    """A new package in this folder, as a reader of the article makes it. Returns its program, and what was fetched."""
    assert "https://git.example.com/kvd.git" in manifest and "127.0.0.1:3100" in program
    package = folder / "app"
    (package / "Sources/app").mkdir(parents=True)
    (package / "Package.swift").write_text(
        manifest.replace("https://git.example.com/kvd.git", f"file://{published(folder)}"))
    (package / "Sources/app/main.swift").write_text(
        program.replace("127.0.0.1:3100", "{}:{}".format(*node.peer_address)))
    subprocess.run([os.environ.get("SWIFT", "swift"), "build", "-Xcc", "-DKVD_OWN_XXH3"], cwd=package, check=True)
    compiled = [path.parent.name for path in (package / ".build/debug").glob("*.build/*.o")]
    assert "KVClient.build" in compiled and not {f"{name}.build" for name in SERVER} & set(compiled)
    assert bool(TLS & set(compiled)) == ("TLSSupport" in manifest)
    return package / ".build/debug/app", {path.name for path in (package / ".build/checkouts").iterdir()}


@pytest.mark.timeout(900)
def test_the_first_example_works_in_a_new_package(tmp_path, node):
    program, fetched = build(tmp_path, *examples()[:2], node)
    result = subprocess.run([program], capture_output=True, text=True, timeout=30)
    assert (result.returncode, result.stdout) == (0, "Ada 1\n"), result
    assert "swift-log" in fetched and not OPTIONAL & fetched


@pytest.mark.timeout(900)
def test_with_traits_the_client_is_a_service_and_measures(tmp_path, node):
    """A group ends its services in reverse order, so the worker still has its client when it ends."""
    line, = re.findall(r"\.package\(\s*url:.*?\]\)", "".join(examples()[2:]), re.DOTALL)
    program, fetched = build(tmp_path, MANIFEST.replace("KVD", line), SERVICE.read_text(), node)
    assert OPTIONAL <= fetched
    process = subprocess.Popen([program], stdout=subprocess.PIPE, text=True)
    try:
        until(lambda: node.call("GET", "/v1/maps/visits/home").status == 200, "the worker has begun")
        process.terminate()
        out, _ = process.communicate(timeout=30)
    finally:
        process.kill()
    assert process.returncode == 0 and out.splitlines() == [
        "begun 1",
        "ended 2",
        "closed",
        "kvd_client_connections 1.0 0.0",
        "kvd_client_operation_duration_seconds operation=get outcome=unavailable 1",
        "kvd_client_operation_duration_seconds operation=increment outcome=done 2",
    ]


@pytest.mark.timeout(900)
def test_with_a_trait_the_client_uses_tls(tmp_path):
    authority = Authority(tmp_path)
    (tmp_path / "key").write_text("the key of this cluster")
    node = Node(*authority.issue().options, "--tls-client-ca", str(authority.cert), "--cluster-key-file",
                str(tmp_path / "key"))
    try:
        manifest = examples()[0].replace('branch: "main"', 'branch: "main", traits: ["TLSSupport"]')
        program, _ = build(tmp_path, manifest, (ROOT / "Tests/AcceptanceTests/tls.swift").read_text(), node)
        identity = authority.issue("app")
        result = subprocess.run([program, authority.cert, identity.cert, identity.key], capture_output=True, text=True,
                                timeout=60)
    finally:
        node.stop()
    causes = ["stored 3000000", "is not valid for the name", "requires a client certificate", "trusted authority",
              "No such file", "requires TLS"]
    lines = result.stdout.splitlines()
    assert len(lines) == len(causes) and all(cause in line for cause, line in zip(causes, lines)), result
