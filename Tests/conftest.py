"""Fixtures for all tests of the real binary: a node for each backend, and a way to start more."""

import gc
import itertools
import os
import re

import pytest

import suite
from cluster import Cluster
from data_directories import Site, kill
from namespaces import Network, require_network
from node import BACKENDS, BINARY, Node, io_uring_refusal
from programs import build
from python_client import APIS, address, clients

pytest_plugins = ["leftovers"]

REFUSAL = io_uring_refusal()


def pytest_addoption(parser):
    parser.addoption("--suite", choices=["quick", "rest"],
                     help="the tests of `make test`, or those that `make test-all` adds; by default all")


def pytest_configure(config):
    suite.is_full = config.getoption("suite") != "quick"


def is_extended(item):
    return item.path.parent.name == "ReleaseTests" or any(map(item.get_closest_marker, ("extended", "alone")))


def optional_backend(item):
    """The backend of a test for which one backend is enough; None for all other tests."""
    parameters = re.findall(r"\w+", str([mark.args[:1] for mark in item.iter_markers("parametrize")]))
    if "io" in parameters or item.get_closest_marker("both_backends") or not hasattr(item, "callspec"):
        return None
    return item.callspec.params.get("io")


def is_quick(item):
    return not is_extended(item) and optional_backend(item) in (None, "epoll" if REFUSAL else "io_uring")


def is_in_rest(item):
    """The quick suite runs the checked build. The rest runs every test on the release build, with the other backend
    where one is enough."""
    return not (is_quick(item) and optional_backend(item) == "io_uring")


def pytest_collection_modifyitems(config, items):
    if is_selected := {"quick": is_quick, "rest": is_in_rest}.get(config.getoption("suite")):
        config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
        items[:] = filter(is_selected, items)


def pytest_collection_finish():
    # Otherwise the collector traverses all modules and tests again and again, which takes a tenth of Python's time.
    gc.freeze()
    gc.set_threshold(10_000)


def pytest_report_header():
    return [f"kvd: {BINARY}", f"io_uring: {REFUSAL or 'permitted'}"]


@pytest.fixture(scope="module", params=BACKENDS)
def io(request):
    """The I/O backend under test."""
    if request.param == "io_uring" and REFUSAL:
        pytest.skip(f"this machine refuses io_uring ({REFUSAL})")
    return request.param


@pytest.fixture(scope="module")
def shared_node(io):
    node = Node(io=io)
    yield node
    node.stop()


@pytest.fixture
def node(shared_node):
    """A node that the tests of a module share; it must be well before and after each."""
    shared_node.alive()
    yield shared_node
    shared_node.alive()


@pytest.fixture
def start(io):
    """Starts nodes with options of a test's own; each must stop with exit code 0."""
    nodes = []

    def start(*arguments, **options):
        options.setdefault("io", io)
        node = Node(*arguments, **options)
        nodes.append(node)
        return node

    yield start
    for node in nodes:
        node.stop()


@pytest.fixture(scope="session")
def programs():
    """The folder of programs that use the client library."""
    return build()


@pytest.fixture(params=os.environ.get("KVD_RELEASED", "").split() or [None])
def released(request):
    """The binary of each release."""
    assert request.param, "KVD_RELEASED names no binary: run `make acceptance`"
    return request.param


@pytest.fixture(scope="module")
def network(request):
    """A network of as many hosts of their own as the module says: `HOSTS = 3`."""
    require_network()
    with Network(request.module.HOSTS) as network:
        yield network


@pytest.fixture
def cluster(network, io):
    """No node yet: `cluster.start()` starts some. The network is whole again afterwards."""
    cluster = Cluster(network, io)
    yield cluster
    cluster.stop()
    network.restore()


_numbers = itertools.count(1)


@pytest.fixture
def site(io, tmp_path):
    site = Site(io, tmp_path)
    yield site
    kill(site.started)


@pytest.fixture
def key():
    """The path of a key that no other test uses."""
    return f"/key-{next(_numbers)}"


@pytest.fixture
def map_path():
    """The path of a map that no other test uses."""
    return f"/v1/maps/map-{next(_numbers)}"


@pytest.fixture
def space(map_path):
    """The name of a map that no other test uses."""
    return map_path.rpartition("/")[2]


@pytest.fixture
def name(key):
    """A key of the map "default" that no other test uses, as bytes."""
    return key[1:].encode()


@pytest.fixture
def wire(node):
    with node.frames() as connection:
        yield connection


@pytest.fixture(params=APIS)
def connect(request):
    """Makes clients of the Python library, once for each of its APIs."""
    with clients(request.param) as connect:
        yield connect


@pytest.fixture
def kv(connect, node):
    return connect(address(node))
