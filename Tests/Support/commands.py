"""Runs kvd's commands against a node."""

import json
import os
import subprocess

import pytest

from node import BINARY


def environment(**variables):
    """This process's environment without kvd's variables, and with these."""
    return {**{name: value for name, value in os.environ.items() if not name.startswith("KVD_")}, **variables}


class Commands:
    """`kvd("get", "k")` returns the output of a command that must succeed silently."""

    def __init__(self, node, **variables):
        self.environment = environment(KVD_NODE=node.url, **variables)

    def run(self, *arguments, input=b"", **options):
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options}
        return subprocess.run([BINARY, *arguments], input=input, env=self.environment, timeout=120, **options)

    def __call__(self, *arguments, **options):
        done = self.run(*arguments, **options)
        assert (done.returncode, done.stderr) == (0, b""), done
        return done.stdout.decode()

    def json(self, *arguments):
        """The objects that a command prints with --json."""
        return [json.loads(line) for line in self(*arguments, "--json").split("\n")[:-1]]

    def error(self, *arguments, code=1, **options):
        """The message of a command that must fail."""
        done = self.run(*arguments, **options)
        assert done.returncode == code, done
        return done.stderr.decode()


def isolated(script):
    """Runs a shell script with its own network and processes, where the default ports are free. `$0` is kvd."""
    alone = ["unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if subprocess.run([*alone, "true"], capture_output=True).returncode:
        pytest.skip("no namespaces of processes and networks can be made here")
    return subprocess.run([*alone, "bash", "-ec", "ip link set lo up\n" + script, BINARY], stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, env=environment(), timeout=120)


def with_tokens(start, folder, tokens):
    """Starts a node that requires these lines of a token file."""
    for name, text in ("tokens", tokens), ("key", "0123456789abcdef0123"):
        (folder / name).write_text(text + "\n")
        (folder / name).chmod(0o600)
    return start("--token-file", str(folder / "tokens"), "--cluster-key-file", str(folder / "key"))
