"""The commands: the small clients, which behave like `cat`, and what is said of wrong words and settings."""

import json
import shutil
import signal
import socket
import subprocess
import threading

import pytest

from node import BINARY, lasts, own_cluster, run_kvd, until


def run(*arguments, **options):
    """Runs kvd with streams of the test's own."""
    return subprocess.run([str(BINARY), *arguments], stderr=subprocess.PIPE, timeout=20, **options)


def lone(**more):
    """Settings of a node on loopback that nobody else meets, as variables."""
    return {"KVD_HTTP": "127.0.0.1:0", "KVD_PEER": "127.0.0.1:0", "KVD_CLUSTER": own_cluster(), **more}


def test_no_command_has_two_options_of_one_name():
    """ArgumentParser checks this only in the debug configuration, which no suite builds."""
    commands = json.loads(run_kvd("--experimental-dump-help").stdout)["command"]["subcommands"]
    assert {"serve", "get"} <= {command["commandName"] for command in commands}
    for command in commands:
        names = [(name["kind"], name["name"]) for option in command["arguments"] for name in option.get("names", [])]
        assert len(names) == len(set(names)), command["commandName"]
        commands.extend(command.get("subcommands", []))


class TestLikeCat:
    def test_set_reads_on_where_its_input_stands(self, node, key, tmp_path):
        file = tmp_path / "file"
        file.write_bytes(b"header\nbody\n")
        with file.open("rb", buffering=0) as stream:
            stream.read(7)
            assert run("set", node.url + key, stdin=stream).returncode == 0
        assert node.call("GET", key).body == b"body\n"
        assert run("set", node.url + key, input=b"from a pipe").returncode == 0
        assert node.call("GET", key).body == b"from a pipe"

    @pytest.mark.extended
    def test_set_stores_all_of_it(self, node, key):
        data = bytes(range(256)) * (1 << 18)
        assert run("set", node.url + key, input=data).returncode == 0
        assert run("get", node.url + key, stdout=subprocess.PIPE).stdout == data
        # A byte more than a value may have is refused, not cut off.
        refused = run("set", node.url + key, input=data + b"x")
        assert refused.returncode == 1 and b"limits.value" in refused.stderr
        assert len(node.call("GET", key).body) == len(data)

    @pytest.mark.parametrize("stream, word", [("/", b"directory"), (None, b"Bad file")])
    def test_set_stores_nothing_where_it_cannot_read(self, node, key, stream, word):
        line = '"$0" set "$1" <' + (stream or "&-")
        refused = subprocess.run(["bash", "-c", line, BINARY, node.url + key], capture_output=True, timeout=20)
        assert refused.returncode == 1 and word in refused.stderr, refused
        assert node.call("GET", key).status == 404

    @pytest.mark.parametrize("size", [5, 300_000])
    def test_get_says_that_a_disk_is_full(self, node, key, size):
        node.call("PUT", key, b"x" * size)
        with open("/dev/full", "wb") as full:
            refused = run("get", node.url + key, stdout=full)
            assert refused.returncode == 1 and b"No space left" in refused.stderr
            refused = run("ls", node.url, stdout=full)
            assert refused.returncode == 1 and b"No space left" in refused.stderr
        assert run("get", node.url + key, stdout=subprocess.PIPE).stdout == b"x" * size

    @pytest.mark.parametrize("rest, printed, complaint", [
        (b"Content-Length: 10\r\n\r\nhalf", b"", b"4 of 10 bytes"),
        (b"Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n", b"", b"truncated"),
        (b"Transfer-Encoding: chunked\r\n\r\n2\r\nal\r\n1\r\nl\r\n0\r\n\r\n", b"all", b""),
        (b"\r\nall", b"all", b""),
        (b"Content-Le", b"", b"did not send an HTTP response"),
    ])
    def test_get_prints_only_whole_answers(self, rest, printed, complaint):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            def answer():
                connection, _ = listener.accept()
                with connection:
                    connection.recv(4096)
                    connection.sendall(b"HTTP/1.1 200 OK\r\n" + rest)

            thread = threading.Thread(target=answer)
            thread.start()
            got = run("get", "http://127.0.0.1:%d/k" % listener.getsockname()[1], stdout=subprocess.PIPE)
            thread.join()
        assert (got.returncode, got.stdout) == (1 if complaint else 0, printed) and complaint in got.stderr


class TestWords:
    @pytest.mark.parametrize("arguments, words", [
        (["--port", "3000"], ["--http 0.0.0.0:3000", "--peer"]),
        (["serve", "--bind", "10.0.0.1:80"], ["--http 10.0.0.1:80"]),
        (["--memory", "256MiB", "--cores", "32"], ["32 cores", "--memory 512MiB", "--cores 16"]),
        (["--join", "http://node-1:3000"], ["--peer", "--join node-1:3100"]),
        (["start"], ["Unknown command", "`kvd` alone"]), (["bensh"], ["kvd bench"]),
    ])
    def test_a_wrong_word_is_answered_with_the_right_one(self, arguments, words):
        refused = run_kvd(*arguments, environment=lone())
        assert refused.returncode == 64 and all(word in refused.stderr for word in words), refused.stderr
        assert len(refused.stderr.splitlines()) < 6

    def test_other_names_of_commands(self, node, key):
        environment = {"KVD_HTTP": node.url}
        assert run_kvd("put", key[1:], "1", environment=environment).returncode == 0
        assert run_kvd("get", key[1:], environment=environment).stdout == "1"
        assert run_kvd("delete", key[1:], environment=environment).returncode == 0
        address = node.url.removeprefix("http://")
        tables = [run_kvd(*words).stdout for words in (["ls", address], ["ls", node.url + "/"], ["list", node.url])]
        assert "PARTITIONS" in tables[0] and len({len(table.splitlines()) for table in tables}) == 1

    def test_a_url_without_its_scheme_is_a_key(self, node):
        environment = {"KVD_HTTP": node.url}
        refused = run_kvd("get", "localhost:3000/key", environment=environment)
        assert refused.returncode == 1 and "write http://localhost:3000/key" in refused.stderr
        assert run_kvd("set", "localhost:3000/key", "1", environment=environment).returncode == 0
        assert run_kvd("get", "localhost:3000/key", environment=environment).stdout == "1"
        refused = run_kvd("get", "no/such/key", environment=environment)
        assert refused.returncode == 1 and "http://" not in refused.stderr

    def test_bench_says_that_there_is_nothing_to_read(self, start):
        node = start()
        words = ["bench", "--url", node.url, "--records", "1000", "--connections", "1"]
        assert "--fill" in run_kvd(*words).stdout
        assert "--fill" not in run_kvd(*words, "--fill").stdout

    @pytest.mark.parametrize("options", ["", "serve --http 127.0.0.1:8080", "--http=:8081"])
    def test_the_health_of_the_node_that_runs_here(self, options):
        # Processes and network of its own, as in a container.
        alone = ["unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc"]
        if subprocess.run([*alone, "true"], capture_output=True).returncode:
            pytest.skip("no namespaces of processes and networks can be made here")
        script = """
          ip link set lo up
          "$0" health && exit 10
          "$0" $1 --memory 64MiB --cores 1 & node=$!
          for _ in {1..100}; do "$0" health && break; sleep 0.05; done 2>/dev/null
          "$0" health || exit 11
          kill -STOP $node; "$0" health && exit 12
          kill -CONT $node; kill $node; wait $node"""
        done = subprocess.run([*alone, "bash", "-c", script, BINARY, options], capture_output=True, timeout=60)
        assert done.returncode == 0, done

    def test_a_command_that_is_stopped_again_and_again_gives_up_on_a_silent_node(self):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            command = subprocess.Popen([BINARY, "ls", "--once", "%s:%d" % silent.getsockname()], stdout=subprocess.PIPE,
                                       stderr=subprocess.STDOUT)

            def has_given_up():
                command.send_signal(signal.SIGSTOP)
                lasts(0.02)
                command.send_signal(signal.SIGCONT)
                return command.poll() is not None

            try:
                until(has_given_up, "it gives up")
            finally:
                command.kill()
            assert command.returncode == 1 and b"timed out" in command.stdout.read()


class TestSettings:
    def settings(self, start, *arguments, **environment):
        """What a node says of its settings when it starts."""
        node = start(*arguments, environment=environment)
        return node, [event["message"] for event in node.events if event.get("type") == "SETTING"]

    def test_words_of_any_case_and_sizes_as_people_write_them(self, start):
        for memory in ("256Mi", "256MB", "256m", " 256MIB\r", '"268435456"'):
            node = start("--log-level", "INFO", "--evict", "LRU", "--huge-pages", "On", memory=memory)
            assert node.events_named("starting")[0]["memory"] == str(256 << 20)
            node.stop()
        start("--huge-pages", "true", "--log-level", "Info", "--replicas", "ALL", "--exit-when-isolated", "30S")

    def test_misspelt_and_empty_variables_make_warnings(self, start):
        _, said = self.settings(
            start, KVD_MEMROY="1GiB", KVD_LOGLEVEL="debug", KVD_CORES="", KVD_JOIN="", KVD_SOMETHING_ELSE="1",
            KVD_PORT="3000", KVD_ZONE="")
        assert not any("KVD_ZONE" in line for line in said)
        for word in ("KVD_MEMORY?", "KVD_LOG_LEVEL?", "KVD_CORES is empty", "KVD_JOIN is empty", "KVD_SOMETHING_ELSE",
                     "KVD_HTTP=0.0.0.0:3000"):
            assert any(word in line for line in said), (word, said)

    def test_what_kubernetes_says_of_a_service_named_kvd_is_no_setting(self, start):
        _, said = self.settings(start, **{
            "KVD_SERVICE_HOST": "10.0.0.1", "KVD_SERVICE_PORT": "3000", "KVD_SERVICE_PORT_HTTP": "3000",
            "KVD_PORT": "tcp://10.0.0.1:3000", "KVD_PORT_3000_TCP": "tcp://10.0.0.1:3000",
            "KVD_PORT_3000_TCP_PROTO": "tcp", "KVD_PORT_3000_TCP_PORT": "3000", "KVD_PORT_3000_TCP_ADDR": "10.0.0.1",
            "KVD_HTTP_SERVICE_HOST": "10.0.0.2", "KVD_HTTP_PORT": "tcp://10.0.0.2:80"})
        assert not [line for line in said if "KVD_BINARY" not in line]

    @pytest.mark.parametrize("name", ["KVD_CLUSTER_KEY_FILE", "KVD_CONFIG"])
    def test_an_empty_variable_that_names_a_file_is_refused(self, name):
        refused = run_kvd(environment=lone(**{name: ""}))
        assert refused.returncode == 64 and f"{name} is empty" in refused.stderr

    @pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
    def test_a_configuration_file_as_editors_save_it(self, start, tmp_path, encoding):
        file = tmp_path / "config.json"
        file.write_bytes('{\r\n  "name": "jürgen",\r\n  "limits": {"value": 100}\r\n}\r\n'.encode(encoding))
        node = start("--config", str(file))
        assert json.loads(node.call("GET", "/").body)["node"]["name"] == "jürgen"
        assert node.call("PUT", "/k", b"x" * 101).status == 413

    def test_a_key_file_with_a_byte_order_mark_makes_a_warning(self, start, tmp_path):
        file = tmp_path / "key"
        file.write_bytes("0123456789abcdef\r\n".encode("utf-8-sig"))
        _, said = self.settings(start, "--cluster-key-file", str(file))
        assert any("byte order mark" in line for line in said)


def test_a_preloaded_library_that_sets_a_variable_costs_no_option(tmp_path):
    source, library = tmp_path / "a.c", tmp_path / "a.so"
    source.write_text('#include <stdlib.h>\n'
                      '__attribute__((constructor)) static void begin(void) { setenv("SET_BY_A_LIBRARY", "1", 1); }\n')
    compiler = shutil.which("cc") or shutil.which("clang")
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, source], check=True)
    environment = lone(LD_PRELOAD=str(library))
    shown = run_kvd("--version", environment=environment)
    assert shown.returncode == 0 and shown.stdout.strip() == run_kvd("--version").stdout.strip() != ""
    node = subprocess.Popen([str(BINARY), "--name", "by-its-option", "--log", "json"], stdin=subprocess.DEVNULL,
                            stderr=subprocess.PIPE, text=True, env={"PATH": "/usr/bin", **environment})
    try:
        started = next(event for event in map(json.loads, node.stderr) if event["message"] == "starting")
        assert started["name"] == "by-its-option"
    finally:
        node.terminate()
        node.communicate(timeout=20)
