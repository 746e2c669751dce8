"""Commands end, and fail if they have not done their work."""

import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from commands import Commands
from node import run_kvd, until
from scripted import Scripted, http_answer


def impatient(url, *arguments, seconds=20):
    return run_kvd(*arguments, environment={"KVD_NODE": url, "KVD_TIMEOUT": "1s"}, seconds=seconds)


@pytest.mark.extended
def test_commands_give_up_on_a_silent_node(node, tmp_path):
    Commands(node)("set", "k", "v")
    Commands(node)("snapshot", tmp_path / "all")
    lines = ["get k", "set k v", "incr k", "del k", "del --all", "keys", "maps", "logs", "map m", "export",
             "export --map m", "import", "log append l m", "log tail l", "snapshot -", f"restore {tmp_path}/all"]
    with socket.create_server(("127.0.0.1", 0)) as silent, ThreadPoolExecutor(len(lines)) as pool:
        address = "%s:%d" % silent.getsockname()
        for done in pool.map(lambda line: impatient(address, *line.split()), lines):
            assert done.returncode == 1 and f"timed out after 1 s waiting for {address}" in done.stderr, done


@pytest.mark.extended
@pytest.mark.parametrize("command, later", [("keys", b""), ("watch", http_answer(status=b"503 Unavailable"))],
                         ids=["silent", "unavailable"])
def test_retries_end(command, later):
    responses = iter([http_answer(status=b"503 Unavailable")])
    with Scripted(lambda _: next(responses, later)) as server:
        assert impatient(server.url, command).returncode == 1 and len(server.requests) > 1


@pytest.mark.extended
def test_a_long_poll_may_outlast_the_timeout(node, key):
    assert "not found" in impatient(node.url, "get", f"{node.url}{key}?wait=2s").stderr


def test_an_invalid_timeout_is_explained(node):
    assert "KVD_TIMEOUT" in Commands(node, KVD_TIMEOUT="soon").error("keys")


@pytest.mark.parametrize("status, workload, code", [
    (b"401", "get", 1), (b"507", "put", 1), (b"404", "put", 1), (b"404", "get", 0)])
def test_bench_fails_if_no_request_succeeds(status, workload, code):
    with Scripted(lambda _: http_answer(status=status + b" No")) as server:
        done = run_kvd("bench", "--url", server.url, "-r", "3", "-l", "1", "-w", workload)
    assert done.returncode == code and f"{status.decode()}: 3" in done.stdout, done


@pytest.mark.extended
def test_bench_does_not_wait_for_a_paused_node_to_serve_its_records(start):
    node = start()
    targets = {"a": ["--url", node.url], "b": ["--url", "kvd://%s:%d" % node.peer_address, "--client", "swift"]}
    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(run_kvd, "bench", *target, "--key-prefix", prefix, "-r", "1000M", "-l", "1", "-w", "put",
                            seconds=50) for prefix, target in targets.items()]
        until(lambda: {key[0] for key in Commands(node)("keys").split()} == set(targets), "both are writing")
        node.send_signal(signal.SIGSTOP)
    node.send_signal(signal.SIGCONT)
    for run in runs:
        assert run.result().returncode == 1 and "stopped responding" in run.result().stderr


@pytest.mark.extended
@pytest.mark.parametrize("command", [["export", "--force", "FILE"], ["del", "--all"]])
def test_the_listing_of_a_cut_off_node_is_not_taken_for_the_map(tmp_path, command):
    (file := tmp_path / "m.jsonl").write_text("complete")
    with Scripted(lambda _: http_answer(b'{"keys":[],"next":null}', extra=b"Kvd-Stale: cut-off\r\n")) as server:
        done = impatient(server.url, *(file if word == "FILE" else word for word in command), "--map", "m")
    assert done.returncode == 1 and "majority" in done.stderr and len(server.requests) > 1
    assert file.read_text() == "complete"


@pytest.mark.parametrize("mode", ["cache", "atomic"])
def test_small_maps_of_other_modes_can_be_exported(node, space, mode):
    kvd = Commands(node)
    kvd("map", space, "--mode", mode)
    kvd("set", "k", "v", "--map", space)
    assert '"key":"k","value":"v"' in kvd("export", "--map", space)
