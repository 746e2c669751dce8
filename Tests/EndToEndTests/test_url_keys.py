"""Keys that look like URLs or paths of the API, as arguments of commands."""

from urllib.parse import unquote

import pytest

from commands import Commands, isolated, with_tokens
from node import run_kvd
from scripted import Scripted, http_answer

TOKEN = "0123456789abcdefghij"


@pytest.mark.parametrize("variable", ["KVD_NODE", "KVD_HTTP"])
def test_the_token_does_not_follow_a_url_to_another_server(node, variable):
    with Scripted(lambda _: http_answer(b"1")) as other:
        for command in "get", "set", "incr", "del":
            done = run_kvd(command, f"{other.url}/page", environment={variable: node.url, "KVD_TOKEN": TOKEN})
            assert done.returncode == 0, done
    assert len(other.requests) == 4 and TOKEN.encode() not in b"".join(other.requests)


def test_a_url_of_the_selected_node_gets_the_token_unless_it_drops_tls(start, tmp_path):
    node = with_tokens(start, tmp_path, f"admin {TOKEN}")
    kvd = Commands(node, KVD_TOKEN=TOKEN)
    kvd("set", f"HTTP://LocalHost:{node.address[1]}/k", "v")
    assert kvd("get", f"{node.url}/k") == "v"
    kvd.environment["KVD_NODE"] = node.url.replace("http", "https")
    assert "only to the selected node" in kvd.error("get", f"{node.url}/k")


@pytest.mark.extended
def test_del_deletes_the_keys_that_keys_prints(node, space):
    kvd = Commands(node)
    kvd("log", "append", space, "kept")
    with Scripted(lambda _: http_answer()) as other:
        for key in f"{other.url}/a?b#c", f"page:{other.url}", "s3://b/k", f"v1/logs/{space}", f"{node.url}/v1/logs/x":
            kvd("set", "--map", "default", key, "v")
        for key in kvd("keys").split():
            kvd("del", key)
    assert (other.requests, kvd("keys"), kvd("log", "tail", space, "--once")) == ([], "", "kept\n")
    assert "deprecated" in kvd.error("del", f"v1/logs/{space}", code=0)
    assert kvd("log", "tail", space, "--once") == ""


@pytest.mark.extended
def test_without_a_selection_the_token_belongs_to_the_local_node_if_there_is_one(tmp_path):
    done = isolated(f"""
      cd {tmp_path}; echo admin {TOKEN} >tokens; echo {TOKEN} >key
      serve() {{
        "$0" --http 127.0.0.1:$1 --peer 127.0.0.1:0 --cluster c$1 --memory 64MiB --cores 1 --log-level error \\
          --token-file tokens --cluster-key-file key &
        until "$0" get readyz --node $1 >/dev/null 2>&1; do :; done
      }}
      export KVD_TOKEN={TOKEN}
      serve 4000; "$0" incr http://127.0.0.1:4000/k
      serve 3000; "$0" incr http://127.0.0.1:4000/k""")
    assert done.stdout == "1\n" and "only to the selected node" in done.stderr, done


def test_a_key_that_the_token_may_not_delete_is_not_read_as_a_url(start, tmp_path):
    node = with_tokens(start, tmp_path, f"read {TOKEN}")
    with Scripted(lambda _: http_answer()) as other:
        Commands(node, KVD_TOKEN=TOKEN).error("del", f"{other.url}/page")
    assert other.requests == []


@pytest.mark.parametrize("command", [["get"], ["set", "v"], ["incr"], ["del"]], ids=lambda words: words[0])
def test_after_map_and_two_dashes_a_missing_key_is_neither_an_option_nor_a_url(command):
    with Scripted(lambda _: http_answer(b"", b"404 Not Found")) as home, Scripted(lambda _: http_answer()) as other:
        keys = [f"--node={other.url}", "--all", f"{other.url}/k", f"{home.url}/v1/logs/orders", "v1/logs/orders"]
        for key in keys:
            Commands(home, KVD_TOKEN=TOKEN).error(command[0], "--map", "default", "--", key, *command[1:])
    paths = [unquote(head.split()[1].partition(b"?")[0]) for head in home.requests]
    assert (paths, other.requests) == ([f"/v1/maps/default/{key}" for key in keys], [])
