"""Runs the tests in Clients/node/test against real nodes. Scenarios for all libraries are in test_libraries.py."""

import json
import os
import random
import re
import subprocess

import pytest
import xxhash

import kvd
from certificates import Authority
from drivers import DRIVERS, NODE_LIBRARY, Driver, Failure, LocalCluster, address, build_node_library
from node import BINARY, Node, free_port, own_cluster, until
from python_client import background
from quick_start import assert_prints, blocks

FILES = ["keys", "ranges", "faults", "streams", "sessions", "queues", "locks", "retries", "values", "watching",
         "sending", "ingress", "json", "spreading"]
NODE_PATH = os.pathsep.join(filter(None, [os.environ.get("NODE_PATH"), "/usr/share/nodejs"]))


def run_node(*arguments, input=None, **environment):
    build_node_library()
    return subprocess.run(["node", *arguments], cwd=NODE_LIBRARY, input=input, capture_output=True, text=True,
                          timeout=100, env={**os.environ, "NODE_PATH": NODE_PATH, **environment})


def run_tests(file, node):
    done = run_node(f"test/{file}.js", KVD_PEER=address(node.peer_address), KVD_HTTP=address(node.address),
                    KVD_BINARY=str(BINARY))
    assert done.returncode == 0 and re.search(r"^# pass [1-9]", done.stdout, re.MULTILINE), done.stdout + done.stderr


@pytest.fixture(scope="module")
def lone():
    node = Node("--cores", "2")
    yield node
    node.stop()


@pytest.mark.parametrize("file", [*FILES, "fixture", pytest.param("load", marks=pytest.mark.extended)])
def test_on_one_node(lone, file):
    run_tests(file, lone)


@pytest.mark.extended
def test_on_three_nodes():
    with LocalCluster() as cluster:
        for file in FILES:
            run_tests(file, cluster.nodes[0])


@pytest.fixture
def app(tmp_path):
    """The path of a program that can import the library."""
    build_node_library()
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules/kvd-client").symlink_to(NODE_LIBRARY)
    return tmp_path / "app.mjs"


def test_the_examples_of_the_manual_print_what_they_say(lone, app):
    first, compare, streams, queues, handlers, _, testing = blocks("docs/node.md", "js")
    program = (first.replace("{ connect }", "{ connect, RefusedError }").replace("await kv.close();", "")
               + compare + streams + "while (live.get('42').name === 'Ada') await users.get('42');"
               + queues + handlers + testing)
    assert_prints(program, "node", app, lone, env={**os.environ, "KVD_BINARY": str(BINARY)})


def test_the_guide_for_users_of_fero_prints_what_it_says(app):
    node = Node("--cores", "1", "--discovery", "off", memory="128MiB")
    try:
        assert_prints("".join(blocks("docs/client-fero.md", "js")), "node", app, node)
    finally:
        node.stop()


def test_a_python_worker_gets_the_json_values_that_node_sends(lone, space):
    values = ["1234", "true", "null", '"quoted"', "text", "", 1234, None, {"a": "1"}]
    with kvd.Client(address(lone.address)) as kv:
        background(kv.map(space).handle, "t", lambda request: [request.body, request.value], concurrency=1)
        done = run_node("-e", f"""
            const map = new (require(".").Client)({{ nodes: "{address(lone.peer_address)}" }}).map("{space}");
            Promise.all({json.dumps(values)}.map(async (value, index) => {{
              await map.set(`${{index}}`, value);
              return map.send(`${{index}}`, "t", value);
            }})).then((replies) => console.log(JSON.stringify(replies)));""")
    assert json.loads(done.stdout or "null") == [[value, value] for value in values], done.stderr


@pytest.mark.parametrize("flags", [[], ["--jitless"]], ids=["vectors", "portable"])
def test_its_xxh3_agrees_with_the_reference(flags):
    generator = random.Random(1)
    cases = [(data, seed) for length in [*range(320), 1023, 1024, 1025, 2048, 2049, 32_768, 32_769, 33_792, 70_001]
             for data, seed in [(generator.randbytes(length), generator.getrandbits(64)),
                                (b"\xff" * length, 2**64 - 1), (bytes(length), 0)]]
    done = run_node(*flags, "-e", """
        const { xxh3, digest } = require("./dist/xxh3");
        const hasVectors = require("./dist/accumulator").vectorAccumulator() !== undefined;
        require("assert").equal(hasVectors, !process.execArgv.includes("--jitless"));
        for (const [hex, high, low] of JSON.parse(require("fs").readFileSync(0))) {
          const data = Buffer.from(hex, "hex");
          xxh3(new DataView(data.buffer), data.byteOffset, data.length, high | 0, low | 0);
          console.log(String(new BigUint64Array(digest.buffer)[0]));
        }""", input=json.dumps([(data.hex(), *divmod(seed, 2**32)) for data, seed in cases]))
    assert done.stdout.split() == [str(xxhash.xxh3_64_intdigest(data, seed)) for data, seed in cases], done.stderr


@pytest.mark.extended
def test_discovered_nodes_are_verified_against_the_configured_name(tmp_path):
    authority = Authority(tmp_path)
    identity = authority.issue(extensions=["-addext", "subjectAltName=DNS:localhost"])
    with LocalCluster(*identity.options, "--tls", "optional") as cluster:
        first = cluster.nodes[0]
        with Driver("node", peer=[f"localhost:{first.peer_address[1]}"], ca=str(authority.cert)) as kv:
            kv.set(map="m", key="k", value="1")
            cluster.kill(first)
            assert kv.get(map="m", key="k") == "1"
        with Driver("node", list(cluster), ca=str(authority.cert)) as kv, pytest.raises(Failure, match="altnames"):
            kv.get(map="m", key="k")


@pytest.mark.extended
def test_a_client_follows_a_restarted_cluster_and_its_loops_start_over():
    options = ["--cluster", own_cluster(), "--cores", "1", "--peer", f"127.0.0.1:{free_port()}"]
    node = Node(*options)
    try:
        with Driver("node", [node]) as kv:
            kv.set(map="m", key="old", value="1")
            kv.append(log="l", value="old")
            messages = kv.start("follow", log="l", from_=1)
            assert kv.replica(map="m") == {"old": "1"} and messages.next()["value"] == "old"
            node.stop()
            node = Node(*options)
            assert kv.get(map="m", key="old") is None
            kv.set(map="m", key="new", value="2")
            kv.append(log="l", value="new")
            assert messages.next() == {"position": 1, "value": "new", "gap": True}
            until(lambda: kv.replica(map="m") == {"new": "2"}, "the replica starts over")
    finally:
        node.stop()


@pytest.mark.extended
@pytest.mark.parametrize("library", DRIVERS)
def test_a_follower_continues_after_a_restart_that_has_kept_the_log(library, tmp_path):
    options = ["--cluster", own_cluster(), "--cores", "1", "--data-dir", str(tmp_path),
               "--peer", f"127.0.0.1:{free_port()}", "--http", f"127.0.0.1:{free_port()}"]
    node = Node(*options, memory="128MiB")
    try:
        with Driver(library, [node]) as kv:
            messages = kv.start("follow", log="l", from_=1)
            for position in 1, 2, 3:
                assert kv.append(log="l", value="a") == position
                assert messages.next() == {"position": position, "value": "a", "gap": False}
                node.stop()
                node = Node(*options, memory="128MiB")
    finally:
        node.stop()
