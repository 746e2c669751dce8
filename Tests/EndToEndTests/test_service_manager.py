"""What a node reports to systemd: see sd_notify(3)."""

import signal
import socket

import pytest

from data_directories import get, put, stop
from node import own_cluster

EXTENSION = "EXTEND_TIMEOUT_USEC=30000000"


class Manager(socket.socket):
    def __init__(self, name):
        super().__init__(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.bind(name.replace("@", "\0"))
        self.settimeout(40)
        self.environment = {"NOTIFY_SOCKET": name}

    def until(self, prefix):
        """The assignments up to the message that has one with this prefix."""
        lines = []
        while not any(line.startswith(prefix) for line in lines):
            lines += self.recv(4096).decode().split("\n")
        return lines


@pytest.fixture
def manager():
    with Manager(f"@{own_cluster()}") as manager:
        yield manager


def test_a_node_is_ready_when_its_data_is_back_and_reports_its_stop(site):
    node, = site.start(0)
    put(node, "/k", b"v")
    stop([node])
    with Manager(str(site.folder / "notify")) as manager:
        node, = site.start(0, is_ready=False, environment=manager.environment)
        manager.until("READY=1")
        assert node.is_ready() and get(node, "/k") == b"v"
        stop([node])
        assert manager.until("STOPPING=1")[-2:] == ["STOPPING=1", "STATUS=Stopping"]


def test_the_status_says_what_a_node_waits_for(start, manager):
    options = ["--cluster", own_cluster(), "--expect", "2"]
    start(*options, is_ready=False, environment=manager.environment)
    lines = manager.until("READY=1")
    assert lines[0] == EXTENSION and "--expect" in lines[-2]
    start(*options)
    assert EXTENSION not in manager.until("STATUS=Running")


@pytest.mark.extended
def test_a_handover_extends_the_timeout_while_it_progresses(start, manager):
    options = ["--cluster", own_cluster(), "--replicas", "1", "--cores", "1"]
    node = start(*options, environment=manager.environment, limits={"catchUpRate": 1 << 20})
    start(*options)
    for number in range(500):
        put(node, f"/{number}", bytes(30_000))
    manager.until("READY=1")
    node.send_signal(signal.SIGTERM)
    manager.until("STOPPING=1")
    for _ in range(2):
        assert manager.until(EXTENSION)[-1].startswith("STATUS=Stopping. Other nodes have yet to receive")
    assert node.wait(60) == 0


def test_the_notifier_sends_no_requests(start, manager):
    node = start(is_ready=False, environment=manager.environment)
    manager.until("STATUS=Running")
    lines = node.call("GET", "/metrics").body.decode().splitlines()
    assert not [line for line in lines if 'route="probe"' in line and float(line.split()[-1]) > 0]
