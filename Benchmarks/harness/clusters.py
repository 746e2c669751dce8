"""Servers that are several processes, all on the server's core: three nodes of kvd, redis with a replica, three of
etcd. They take turns there, so that a round trip through them takes the sum of their times."""

import base64
import http.client
import json
import math
import os
import re
import resource
import shutil
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from . import machine
from .servers import Server, valkey


class Cluster:
    """Started servers as one: the first takes the load, and the time of all counts. Ended with the `with` block."""

    def __init__(self, name, members, stack):
        self.name, self.members, self._stack = name, members, stack
        self.url, self.port, self.peer_port = members[0].url, members[0].port, members[0].peer_port

    @property
    def pid(self):
        return self.members[0].pid

    @property
    def pids(self):
        return [member.pid for member in self.members]

    @property
    def views(self):
        """The same servers for clients of the first one, of the second, and so on."""
        return [Cluster(self.name, self.members[number:] + self.members[:number], None)
                for number in range(len(self.members))]

    def kill(self) -> None:
        """Ends the servers without the time that they take to hand over their data."""
        for member in self.members:
            member.process.kill()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._stack.close()


def started(name, starts, ready, kind=Cluster, folder=None, seconds=30):
    """A cluster of servers, each from a function, once `ready(cluster)` is true; nothing is left if that fails."""
    with ExitStack() as stack:
        if folder:
            stack.callback(shutil.rmtree, folder, ignore_errors=True)
        members = [stack.enter_context(start()) for start in starts]
        cluster = kind(name, members, stack)

        def is_ready() -> bool:
            for member in members:
                member.check_running()
            return ready(cluster)

        wait_until(f"{name}: not ready", is_ready, seconds)
        cluster._stack = stack.pop_all()
        return cluster


def wait_until(what, holds, seconds=30):
    deadline = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > deadline:
            raise RuntimeError(f"{what}: not within {seconds} s")
        time.sleep(0.05)


# MARK: kvd


def ask(server, method, target, body=None):
    """Status and body of an HTTP answer."""
    connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=30)
    try:
        connection.request(method, target, body)
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()


class KVDCluster(Cluster):
    def ask(self, method, target, body=None):
        return ask(self, method, target, body)

    def is_in_step(self):
        """Whether a write to each of many partitions is confirmed by all nodes."""
        return all(self.ask("PUT", f"/step-{number}?w=all&timeout=1s", b"x")[0] < 300 for number in range(64))

    def prefix(self, is_own, after=0):
        """What keys begin with whose first one the node that takes the load owns, or another one. Another `after` gives
        another prefix if they are 100 apart."""
        own = json.loads(self.ask("GET", "/v1/cluster")[1])["node"]["name"]
        for number in range(after, after + 100):
            prefix = f"p{number}-"
            ring = json.loads(self.ask("GET", f"/v1/ring?key={prefix}{0:012}")[1])
            if (ring["owner"] == own) == is_own:
                return prefix
        raise RuntimeError("no partition of that kind")

    def local_log(self, prefix: str) -> str:
        """The path of a new log that the first node owns."""
        for number in range(100):
            path, before = f"/v1/logs/{prefix}{number}", self.members[0].metric("kvd_relayed_total")
            self.ask("PUT", path, '{"keep":{}}')
            if self.members[0].metric("kvd_relayed_total") == before:
                return path
        raise RuntimeError("the first node owns no log")


def kvd_nodes(count=3, memory="4GiB", binary=None, before=(), options=(), threads=1, disk=None, seconds=30):
    """Nodes of the shipped binary, or of another one, that find each other and hold each key `count` times. `before`
    has the words in front of the first nodes' commands, for a tool that watches them; `options` are more of all.
    With `disk`, each has a temporary data directory below that folder."""
    folder = disk and Path(tempfile.mkdtemp(prefix="kvd-bench-", dir=disk))
    ports = [(machine.free_port(), machine.free_port()) for _ in range(count)]
    name = cluster_name(ports[0])
    join = ",".join(f"127.0.0.1:{peer}" for _, peer in ports)
    starts = []
    for number, (port, peer) in enumerate(ports):
        tool = before[number] if number < len(before) else ()
        command = [*tool, *kvd_command(port, peer, memory, name, join, binary, threads),
                   "--expect", str(count), "--name", f"n{number}", *options]
        if folder:
            command += ["--data-dir", folder / str(number)]
        starts.append(lambda number=number, command=command, port=port, peer=peer: Server(
            f"kvd node {number}", command, port, peer_port=peer, seconds=seconds))
    return started(f"kvd, {count} nodes", starts, KVDCluster.is_in_step, KVDCluster, folder, seconds)


def kvd_command(port, peer, memory, name, join, binary=None, threads=1):
    return [binary or machine.BINARY, "serve", "--http", f"127.0.0.1:{port}", "--peer", f"127.0.0.1:{peer}",
            "--cores", threads, "--memory", memory, "--cluster", name, "--join", join]


def cluster_name(ports):
    """No other benchmark's, so that their nodes leave each other alone."""
    return f"bench-{os.getpid()}-{ports[0]}"


def kvd_joining(first, memory="2GiB"):
    """One more node for a cluster of `kvd_nodes`, on the load's core."""
    port, peer = machine.free_port(), machine.free_port()
    command = kvd_command(port, peer, memory, cluster_name([first.port]), f"127.0.0.1:{first.peer_port}")
    return Server("kvd joining", [*command, "--name", "joiner"], port, peer_port=peer, cores=machine.LOAD_CORE)


# MARK: NATS


def nats_nodes(count=3):
    """Nodes of NATS, and a stream that all of them hold in memory."""
    folder = Path(tempfile.mkdtemp(prefix="kvd-bench-"))
    ports = [(machine.free_port(), machine.free_port()) for _ in range(count)]
    routes = ",".join(f"nats://127.0.0.1:{route}" for _, route in ports)
    starts = []
    for number, (port, route) in enumerate(ports):
        command = ["nats-server", "--addr", "127.0.0.1", "--port", port, "--name", f"n{number}", "--jetstream",
                   "--store_dir", folder / str(number), "--cluster_name", folder.name,
                   "--cluster", f"nats://127.0.0.1:{route}", "--routes", routes]
        starts.append(lambda number=number, command=command, port=port: Server(
            f"nats {number}", command, port, scheme="nats"))
    return started(f"NATS JetStream, {count} nodes", starts, has_stream, folder=folder)


def has_stream(cluster):
    """Makes the stream, once the nodes have a leader."""
    stream = json.dumps({"name": "load", "subjects": ["load"], "storage": "memory", "discard": "old",
                         "max_bytes": 1 << 30, "num_replicas": len(cluster.members)})
    with socket.create_connection(("127.0.0.1", cluster.port), timeout=5) as connection:
        connection.sendall(b'CONNECT {"verbose":false}\r\nSUB _INBOX.a 1\r\n')
        connection.sendall(f"PUB $JS.API.STREAM.CREATE.load _INBOX.a {len(stream)}\r\n{stream}\r\n".encode())
        answer = b""
        try:
            while b"MSG _INBOX.a" not in answer or b"}\r\n" not in answer.partition(b"MSG _INBOX.a")[2]:
                answer += connection.recv(1 << 16)
        except TimeoutError:
            return False
    return b'"error"' not in answer.partition(b"MSG _INBOX.a")[2]


# MARK: null


def null_threads(count, value, on):
    """As many null servers on one port, among which the kernel spreads the connections."""
    port = machine.free_port()
    command = [machine.ROOT / ".build/null/null_uring", port, value, 0]
    starts = [lambda number=number: Server(f"null {number}", command, port, cores=on) for number in range(count)]
    return started(f"null, {count} threads", starts, lambda _: listeners(port) == count)


def listeners(port):
    """How many sockets listen on a TCP port (proc(5), /proc/net/tcp)."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return sum(row[1].endswith(f":{port:04X}") and row[3] == "0A" for row in rows)


def null_nodes(passes_on=False):
    """The C server with two followers that say that they have what it hands them: what a majority of three costs at
    least. The leader is asked, or a follower that passes on to it."""
    ports = [machine.free_port() for _ in range(3)]

    def member(name, port, *role):
        return lambda: Server(name, [machine.ROOT / ".build/null/null_uring", port, 0, 0, *role], port)

    follower = member("null follower 0", ports[1], "follow")
    second = member("null follower 1", ports[2], *(("relay", ports[0]) if passes_on else ("follow",)))
    # The leader finds its followers there.
    leader = member("null leader", ports[0], "lead", ports[2], ports[1])
    cluster = started("null, 3 nodes", [follower, second, leader], lambda _: True)
    # Whoever takes the load comes first.
    cluster.members = [cluster.members[i] for i in ((1, 2, 0) if passes_on else (2, 1, 0))]
    cluster.url, cluster.port = cluster.members[0].url, cluster.members[0].port
    return cluster


# MARK: redis


def redis_with_replica():
    """redis and one replica of it; neither persists."""
    ports = [machine.free_port(), machine.free_port()]
    # The first copy of a replica is a file.
    folder = tempfile.mkdtemp(prefix="kvd-redis-")
    plain = ["--dir", folder, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no",
             "--repl-diskless-sync-delay", "0"]
    commands = [["redis-server", "--port", ports[0], *plain],
                ["redis-server", "--port", ports[1], *plain, "--replicaof", "127.0.0.1", ports[0]]]
    starts = [lambda number=number: Server(f"redis {number}", commands[number], ports[number], scheme="redis")
              for number in range(2)]
    return started(
        "redis, 1 replica", starts, lambda _: resp(ports[0], "SET key-0 x", "WAIT 1 1000").endswith(":1\r\n"),
        folder=folder)


def valkey_with_replicas(count=2):
    """Valkey and its asynchronous replicas."""
    folder = tempfile.mkdtemp(prefix="kvd-valkey-")
    plain = ["--dir", folder, "--repl-diskless-sync-delay", "0"]
    ports = []

    def start():
        follows = ["--replicaof", "127.0.0.1", ports[0], "--repl-diskless-load", "swapdb"] if ports else []
        server = valkey(f"Valkey {len(ports)}", options=[*plain, *follows])
        ports.append(server.port)
        return server

    return started(
        f"Valkey, {count} replicas", [start] * (count + 1),
        lambda _: resp(ports[0], "SET key-0 x", f"WAIT {count} 1000").endswith(f":{count}\r\n"), folder=folder)


def resp(port, *commands):
    """What redis answers to inline commands, all together."""
    with socket.create_connection(("127.0.0.1", port), 5) as connection:
        connection.sendall("".join(f"{command}\r\n" for command in commands).encode())
        answer = b""
        while answer.count(b"\r\n") < len(commands):
            answer += connection.recv(4096) or b"\r\n" * len(commands)
        return answer.decode()


# MARK: etcd


class EtcdCluster(Cluster):
    """Takes puts as its users send them over HTTP: JSON with key and value in base64. wrk sends them, as `kvd bench`
    doesn't speak that: to the leader, which owns all keys, or to all members alike, as clients that know nothing of
    leaders are spread."""

    def has_leader(self):
        """Whether one leads; a load for owners goes there from then on."""
        for member in self.members:
            status = self.ask(member, "/v3/maintenance/status")
            if status.get("leader") and status["leader"] == status["header"]["member_id"]:
                self.url = member.url
                return True
        return False

    def ask(self, member, target):
        connection = http.client.HTTPConnection("127.0.0.1", member.port, timeout=5)
        try:
            connection.request("POST", target, "{}")
            return json.loads(connection.getresponse().read())
        except (OSError, ValueError):
            return {}
        finally:
            connection.close()

    def load(self, load, seconds, on):
        """A report like that of `kvd bench`."""
        asked = [self.url] if load.to_owners else [member.url for member in self.members]
        script = machine.WORK / "etcd.lua"
        script.write_text(etcd_script(load, [int(url.rsplit(":", 1)[1]) for url in asked]))
        # As many from each thread, each of which has a member of its own.
        connections = len(asked) * math.ceil(load.connections / len(asked))
        before = sum(map(machine.cpu_seconds, self.pids))
        spent = resource.getrusage(resource.RUSAGE_CHILDREN)
        command = machine.pinned(on, ["wrk", f"-t{len(asked)}", f"-c{connections}", f"-d{max(1, round(seconds))}s",
                                      "-s", script, self.url])
        out = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        if "Socket errors" in out or "Non-2xx" in out:
            raise RuntimeError(out)
        count, duration, p50, p99 = map(float, re.search(r"^report (\S+) (\S+) (\S+) (\S+)$", out, re.M).groups())
        cpu = max(sum(map(machine.cpu_seconds, self.pids)) - before, 1 / machine.TICKS_PER_SECOND)
        return {"requests": int(count), "seconds": duration, "requestsPerSecond": count / duration,
                "serverSeconds": cpu, "requestsPerServerSecond": count / cpu,
                "clientSeconds": after.ru_utime - spent.ru_utime + after.ru_stime - spent.ru_stime,
                "latency": {"p50": 1000 * p50, "p99": 1000 * p99}}


def etcd_script(load, ports, bodies=10_000):
    """For wrk: puts of keys in no order, a new one each time until the script's are used up; a thread for each port."""
    value = base64.b64encode(b"v" * load.value).decode()
    count = min(load.keys, bodies)
    return f"""
local encode = {{}}
local alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
local function base64(text)
  local out = {{}}
  for i = 1, #text, 3 do
    local a, b, c = text:byte(i, i + 2)
    local bits = a * 65536 + (b or 0) * 256 + (c or 0)
    for j = 0, 3 do
      local digit = math.floor(bits / 64 ^ (3 - j)) % 64 + 1
      out[#out + 1] = (j == 2 and not b or j == 3 and not c) and "=" or alphabet:sub(digit, digit)
    end
  end
  return table.concat(out)
end
local ports, threads = {{{', '.join(map(str, ports))}}}, 0
function setup(thread)
  threads = threads + 1
  thread.addr = wrk.lookup("127.0.0.1", ports[threads])[1]
end
local requests, next = {{}}, 0
function init()
  for i = 1, {count} do
    local key = base64(string.format("{load.prefix}%012d", (i * 7919) % {count}))
    requests[i] = wrk.format("POST", "/v3/kv/put", {{["Content-Type"] = "application/json"}},
      '{{"key":"' .. key .. '","value":"{value}"}}')
  end
end
function request()
  next = next % {count} + 1
  return requests[next]
end
function done(summary, latency)
  print(string.format("report %d %f %f %f", summary.requests, summary.duration / 1e6, latency:percentile(50),
    latency:percentile(99)))
end
"""


def etcd_nodes(count=3, disk="/dev/shm"):
    """Nodes of etcd with their data below `disk`: by default in memory (tmpfs), so that no disk is waited for."""
    folder = Path(tempfile.mkdtemp(prefix="kvd-bench-", dir=disk))
    ports = [(machine.free_port(), machine.free_port()) for _ in range(count)]
    members = ",".join(f"e{number}=http://127.0.0.1:{peer}" for number, (_, peer) in enumerate(ports))
    starts = []
    for number, (port, peer) in enumerate(ports):
        command = ["etcd", "--name", f"e{number}", "--data-dir", folder / str(number), "--initial-cluster", members,
                   "--initial-cluster-token", folder.name, "--log-level", "error"]
        for option, at in (("listen-client-urls", port), ("advertise-client-urls", port), ("listen-peer-urls", peer),
                           ("initial-advertise-peer-urls", peer)):
            command += [f"--{option}", f"http://127.0.0.1:{at}"]
        starts.append(lambda number=number, command=command, port=port: Server(f"etcd {number}", command, port))
    return started(f"etcd, {count} nodes", starts, EtcdCluster.has_leader, EtcdCluster, folder)
