"""KVClient, the Swift library, in programs of this package that run against real nodes."""

import os
import re
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from node import Node, free_port, own_cluster, until
from timing import within


def address(node):
    return "{}:{}".format(*node.peer_address)


def check(programs, *arguments):
    """Runs a part of Tests/ClientChecks, which must pass."""
    result = subprocess.run([programs / "client-checks", *arguments], capture_output=True, text=True, timeout=150)
    assert (result.returncode, result.stdout) == (0, "all is well\n"), result.stdout + result.stderr


def with_modes(node):
    for name, mode in ("bank", "atomic"), ("checked", "checked"), ("unchecked", "checked"):
        assert node.call("PUT", f"/v1/maps/{name}", f'{{"mode":"{mode}"}}').status == 200
    return node


def test_a_node_and_the_in_memory_client_pass_the_same_checks(programs, start):
    # Both runs spend most of their time waiting for timeouts.
    with ThreadPoolExecutor(1) as pool:
        memory = pool.submit(check, programs, "", "memory")
        check(programs, address(with_modes(start())), "node")
        memory.result()


@pytest.mark.extended
def test_random_operations_have_the_same_results_on_a_node_and_in_memory(programs, start):
    check(programs, address(with_modes(start())), "compare", "1")


def test_connections_events_and_concurrent_clients(programs, start):
    check(programs, address(start()))


@pytest.mark.parametrize("keys", ["idempotent", "none"])
def test_cancelled_waiters_of_a_lock_leave_the_node(programs, start, keys):
    def waiting():
        return int(re.search(rb"^kvd_answers_waiting (\d+)", node.call("GET", "/metrics").body, re.MULTILINE)[1])

    node = start("--cores", "1")
    assert node.call("PUT", "/v1/maps/locks/door", "ada").status == 201
    with subprocess.Popen([programs / "client-checks", address(node), "cancel", keys], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, bufsize=0) as program:
        until(lambda: waiting() >= 20, "20 waiters")
        program.stdin.write(b"cancel\n")
        # The client's poll for the ring remains.
        until(lambda: waiting() <= 1, "no waiters", 20)
        assert node.call("GET", "/v1/maps/locks/door").body == b"ada"
        assert program.communicate()[0] == b"all is well\n"


def test_a_used_cluster_is_not_restored_and_the_coder_is_configurable(programs, start):
    check(programs, address(start()), "used")


@pytest.mark.extended
def test_a_new_cluster_of_three_nodes_is_restored(programs, start):
    name = own_cluster()
    nodes = [start("--cluster", name, "--expect", "3", memory="128MiB", is_ready=False) for _ in range(3)]
    until(lambda: all(node.is_ready() for node in nodes), "a cluster")
    check(programs, address(nodes[0]), "restore")


def test_instances_configure_a_map_at_once_and_use_it_immediately(programs, start):
    name = own_cluster()
    nodes = [start("--cluster", name, "--expect", "3", memory="128MiB", is_ready=False) for _ in range(3)]
    until(lambda: all(node.is_ready() and node.call("GET", "/v1/cluster").json()["level"] >= 2 for node in nodes),
          "a cluster")
    check(programs, ",".join(map(address, nodes)), "settings")


def test_only_an_admin_of_the_map_configures_it(programs, start, tmp_path):
    texts = {"token": "write writer-0123456789\nadmin outsider-0123456789 other\nadmin admin-0123456789 m\n",
             "cluster-key": "a key that all nodes of this cluster share"}
    for name, text in texts.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o600)
    node = start(*(word for name in texts for word in (f"--{name}-file", str(tmp_path / name))))
    writer, outsider, admin = (
        subprocess.run([programs / "client-checks", address(node), "configure", f"{token}-0123456789"],
                       capture_output=True, text=True, timeout=30).stdout for token in ("writer", "outsider", "admin"))
    assert writer.startswith("replicated\nRefused (403): ")
    assert outsider.startswith("Refused (403): ")
    assert admin == "replicated\natomic\n"


def test_a_client_reports_a_stale_replica_and_a_new_cluster(programs, start, io):
    peer = f"127.0.0.1:{free_port()}"
    options = "--peer", peer, "--cluster", own_cluster()

    def fill(node, value):
        assert node.call("PUT", "/k", value).status == 201
        return node.call("GET", "/").json()["cluster"]["id"]

    first = Node(*options, io=io)
    try:
        old = fill(first, "old")
        program = subprocess.Popen([programs / "client-checks", peer, "outlive"], stdout=subprocess.PIPE, text=True)
        assert program.stdout.readline() == "old\n"
    finally:
        first.stop()
    with program:
        assert program.stdout.readline() == "stale\n"
        new = fill(start(*options), "new")
        assert program.stdout.read() == f"{old} {new}\nall is well\n"


def connections(process):
    """For each port that a process is connected to, the bytes that it has sent there and nobody has read."""
    sockets = set()
    for descriptor in Path(f"/proc/{process.pid}/fd").iterdir():
        try:
            sockets.add(os.readlink(descriptor).removeprefix("socket:[").removesuffix("]"))
        except FileNotFoundError:
            continue
    lines = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    unread = {(fields[1], fields[2]): int(fields[4].split(":")[1], 16) for fields in lines}
    return {int(fields[2].split(":")[1], 16): unread.get((fields[2], fields[1]), 0)
            for fields in lines if fields[9] in sockets}


def server_of(process, nodes):
    """A node that a process is connected to; None while there is none."""
    ports = connections(process)
    return next((node for node in nodes if node.peer_address[1] in ports), None)


def visits(node):
    answer = node.call("GET", "/v1/maps/visits/home")
    return int(answer.body) if answer.status == 200 else 0


@pytest.fixture
def nodes(io):
    """Three nodes, one cluster. Tests kill some."""
    name = own_cluster()
    with ThreadPoolExecutor(3) as pool:
        nodes = list(pool.map(lambda number: Node(
            "--cluster", name, "--name", f"n{number}", "--expect", "3", io=io, memory="128MiB"), range(3)))
    until(lambda: all(len(node.call("GET", "/v1/cluster").json()["members"]) == 3 for node in nodes), "a cluster")
    # Only a partition with a copy in step goes on at once without its owner.
    until(lambda: nodes[0].call("PUT", "/v1/maps/visits/home?w=all", "0").status < 300, "copies")
    yield nodes
    for node in nodes:
        node.process.kill()
        node.process.wait(20)
        node.folder.cleanup()


def run(program, nodes, *arguments, **options):
    return subprocess.Popen([program, ",".join(map(address, nodes)), *arguments], stdout=subprocess.PIPE, text=True,
                            **options)


@pytest.mark.extended
@pytest.mark.parametrize("victim", ["its node", "the key's owner"])
def test_a_node_is_killed_and_every_increment_counts_once(programs, nodes, victim):
    """Callers see a delay, and no error."""
    count = 100_000
    program = run(programs / "visits", nodes, str(count))
    until(lambda: visits(nodes[0]) > count // 10, "a tenth of the visits")
    if victim == "its node":
        node = server_of(program, nodes)
    else:
        node = nodes[int(nodes[0].call("GET", "/v1/ring?map=visits&key=home").json()["owner"][1])]
    node.process.kill()
    assert program.poll() is None, "it was done before"
    out, _ = program.communicate(timeout=60)
    found = re.search(r"(\d+) visits, the slowest took ([0-9.]+)", out)
    assert program.returncode == 0 and found and int(found[1]) == count, out
    # A failover takes one to two seconds; another connection next to nothing.
    assert within(float(found[2]), 8), out


@pytest.mark.extended
def test_a_node_is_killed_and_readers_of_changes_and_messages_miss_nothing(programs, nodes):
    program = run(programs / "client-checks", nodes, "follow", stderr=subprocess.PIPE)
    until(lambda: nodes[0].call("GET", "/v1/maps/followed/99").status == 200, "keys")
    victim = server_of(program, nodes)
    victim.send_signal(signal.SIGSTOP)
    until(lambda: connections(program).get(victim.peer_address[1]), "an operation waits for it")
    victim.process.kill()
    assert program.poll() is None, "it was done before"
    out, log = program.communicate(timeout=60)
    assert (program.returncode, out) == (0, "all is well\n"), out
    entries = logged(log)
    assert ("info", "Lost the connection to a node") in entries and ("debug", "Repeating operations") in entries, log
    assert f"kvd.address={address(victim)} kvd.reason=" in log
    assert {level for level, _ in entries} == {"info", "debug"}, log


def logged(text):
    """Level and message of each line that the client has logged."""
    return re.findall(r"^\S+ (\w+) checks: .*\[KVClient\] (.*)$", text, re.MULTILINE)


def test_a_token_that_nodes_refuse_is_a_warning(programs, start, tmp_path):
    texts = {"token": "write right-token-0123456789\n", "cluster-key": "a key that all nodes of this cluster share"}
    for name, text in texts.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o600)
    node = start(*(word for name in texts for word in (f"--{name}-file", str(tmp_path / name))))
    results = {token: subprocess.run([programs / "client-checks", address(node), "token", token],
                                     capture_output=True, text=True, timeout=30)
               for token in ("right-token-0123456789", "wrong-token-0123456789")}
    right, wrong = results.values()
    assert right.stdout == "taken\n" and {level for level, _ in logged(right.stderr)} == {"debug"}
    assert wrong.stdout.startswith("Refused (401): ")
    assert ("warning", "A node rejected the token") in logged(wrong.stderr), wrong


def test_two_logs_are_added_up_however_often_the_program_ends(programs, start):
    """Each message counts once, although two programs add at a time and are killed."""
    node = start()
    command = [programs / "counts", address(node)]
    running = [subprocess.Popen(command), subprocess.Popen(command)]
    appended = {"orders": 0, "refunds": 0}
    try:
        for number in range(12):
            for log in appended:
                lines = "".join(f"{line}\n" for line in range(number * 100, number * 100 + 100))
                assert node.call("POST", f"/v1/logs/{log}?split=lines", lines).status == 201
                appended[log] += sum(map(int, lines.split()))
            until(lambda: totals(node)["orders"] > 0, "the first total")
            running[number % 2].kill()
            running[number % 2].wait(10)
            running[number % 2] = subprocess.Popen(command)
        until(lambda: totals(node) == appended, "the totals")
    finally:
        for program in running:
            program.kill()
            program.wait(10)


def totals(node):
    answers = {log: node.call("GET", f"/v1/maps/totals/{log}") for log in ("orders", "refunds")}
    return {log: answer.json()["sum"] if answer.status == 200 else 0 for log, answer in answers.items()}
