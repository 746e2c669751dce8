"""`kvd demo`."""

import json
import queue
import re
import signal
import socket
import subprocess
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from commands import Commands, environment, isolated
from node import BINARY, run_kvd, until


class Demo:
    def __init__(self, **variables):
        self.process = subprocess.Popen([BINARY, "demo", "--port", "0"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                        text=True, env=environment(**variables), start_new_session=True)
        self.lines = queue.Queue()
        threading.Thread(target=lambda: [*map(self.lines.put, self.process.stdout), self.lines.put(None)],
                         daemon=True).start()

    def expect(self, text):
        """Returns the output up to the line that contains this text."""
        output = ""
        while text not in output:
            line = self.lines.get(timeout=60)
            assert line is not None, output
            output += line
        return output

    def type(self, command, expected):
        self.process.stdin.write(command + "\n")
        self.process.stdin.flush()
        return self.expect(expected)

    def children(self):
        pid = self.process.pid
        return Path(f"/proc/{pid}/task/{pid}/children").read_text().split()


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


@pytest.fixture
def demo(tmp_path):
    # The settings of a real node must not reach the demo's nodes.
    demo = Demo(KVD_DATA_DIR=str(tmp_path), KVD_TOKEN_FILE=str(tmp_path / "missing"))
    try:
        demo.introduction = demo.expect("Ctrl-C")
        demo.kvd = Commands(SimpleNamespace(url=re.search(r"Dashboard: (\S+)", demo.introduction)[1]))
        yield demo
    finally:
        demo.process.kill()
        demo.process.wait()
        demo.process.stdin.close()
    assert not list(tmp_path.iterdir())


def test_a_node_is_killed_and_restarted_and_ctrl_c_ends_all(demo):
    kvd = demo.kvd
    assert "export KVD_NODE=127.0.0.1:" in demo.introduction
    members, = [cluster["members"] for cluster in kvd.json("ls")]
    assert sorted(member["name"] for member in members) == ["alpha", "bravo", "charlie"]
    assert all(member[port].startswith("127.0.0.1:") for member in members for port in ("http", "peer"))
    for line in re.findall(r"^  kvd (.*)", demo.introduction, re.M):
        with subprocess.Popen([BINARY, *line.split()], env=kvd.environment, stdout=subprocess.PIPE) as suggested:
            assert suggested.stdout.readline(), line
            suggested.kill()
    visits = int(kvd("get", "visits"))
    until(lambda: int(kvd("get", "visits")) > visits, "the load counts visits")

    demo.type("kill nobody", "Unknown node")
    demo.type("kill", "Killed charlie")
    assert len(demo.children()) == 2
    demo.expect("Failover complete")
    assert json.loads(kvd("get", "ada", "--map", "users"))["name"] == "Ada Lovelace"
    assert kvd("import", input=b"key,value\n" + b"".join(b"%d,v\n" % key for key in range(50))) == "50 keys imported\n"
    demo.type("start", "charlie is ready")
    demo.type("status", "PARTITIONS")

    children = demo.children()
    demo.process.send_signal(signal.SIGINT)
    assert demo.process.wait(20) == 0 and len(children) == 3 and not any(map(is_running, children))


def test_no_node_outlives_a_killed_demo(demo):
    children = demo.children()
    demo.process.kill()
    assert len(children) == 3
    until(lambda: not any(map(is_running, children)), "the nodes end")


@pytest.mark.extended
def test_it_recovers_from_the_loss_of_two_nodes_and_of_all(demo):
    demo.type("kill bravo charlie", "not a majority")
    demo.type("start", "is ready")
    until(lambda: demo.kvd.run("set", "mine", "v").returncode == 0, "writes work again", 60)
    demo.type("kill alpha bravo charlie", "the data is gone")
    demo.type("start", "is ready")
    until(lambda: demo.kvd.run("get", "greeting").returncode == 0, "the sample data is back", 30)
    demo.kvd.error("get", "mine")
    demo.type("quit", "Stopped all nodes")
    assert demo.process.wait(20) == 0


@pytest.mark.extended
def test_it_uses_port_3000_if_that_is_free_and_runs_without_input():
    done = isolated("""
      "$0" demo &
      until "$0" get greeting 2>/dev/null; do kill -0 $!; done
      echo quit | "$0" demo
      kill $!; wait $!""")
    assert done.returncode == 0 and "hello, world" in done.stdout, done
    first, second = re.findall(r"Dashboard: http://127.0.0.1:(\d+)/", done.stdout)
    assert first == "3000" != second and done.stdout.count("export KVD_NODE") == 1


def test_a_port_in_use_is_reported():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        done = run_kvd("demo", "--port", str(taken.getsockname()[1]))
    assert done.returncode == 1 and "in use" in done.stderr and "--port" in done.stderr
