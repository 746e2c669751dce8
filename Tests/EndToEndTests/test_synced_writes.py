"""`sync`: a confirmed write survives a crash of all nodes, and is refused where there is no disk."""

import json
import select
from dataclasses import dataclass, field

import pytest

import frames
from commands import Commands
from data_directories import get, kill
from http1 import request
from node import own_cluster, until

OLD, LARGE = b'{"a":1}', b"x" * 300_000


@dataclass
class Write:
    """A kind of write. `send(node, map, key, sync)` returns its status, and turns the value `before` into `after`."""

    send: object
    after: object = b"v"
    before: bytes | None = None
    settings: dict = field(default_factory=dict)


def target(path, query, sync):
    query = "&".join(filter(None, [query, sync and "sync=true"]))
    return f"{path}?{query}" if query else path


def http(method, query="", body=b"v", headers=None):
    def send(node, name, key, sync):
        path = f"/{key}" if name == "default" else f"/v1/maps/{name}/{key}"
        return node.call(method, target(path, query, sync), body, headers).status
    return send


def batch(query="", as_member=False):
    def send(node, name, key, sync):
        body = [{"op": "put", "map": name, "key": key, "value": "v", "sync": sync and as_member}]
        response = node.call("POST", target("/v1/batch", query, sync and not as_member), json.dumps(body))
        return response.json()[0]["status"] if response.status == 200 else response.status
    return send


def frame(value=b"v", is_repeatable=False, **fields):
    def send(node, name, key, sync):
        options = {"map_name": name.encode(), "sync": int(sync), "once": f"{name}{key}".encode() * is_repeatable}
        with node.frames() as wire:
            if value is LARGE:
                return wire.results(wire.post_long(key.encode(), value, **options), 1)[0].status
            return wire.put(key.encode(), value, **options, **fields).status
    return send


def through_worker(method, query, kind, result):
    def send(node, name, key, sync):
        def attempt():
            node.call("GET", poll)
            with node.connect() as sender:
                sender.send(request(method, target(f"/v1/maps/{name}/{key}", query, sync), b"v"))
                until(lambda: work() or select.select([sender.socket], [], [], 0)[0], "a job or a response")
                status = sender.response().status
            # The owner may not know of the worker yet.
            return status != 503 and status

        def work():
            job = node.call("GET", poll)
            return job.status == 200 and node.call("POST", f"/v1/maps/{name}?done={job.json()['ticket']}", result)

        poll = f"/v1/maps/{name}?handle={kind}&wait=100ms"
        return until(attempt, "the owner knows the worker", 30)
    return send


WRITES = {
    "default": Write(http("PUT")),
    "put": Write(http("PUT")),
    "ttl": Write(http("PUT", "ttl=1h")),
    "owner": Write(http("PUT", "w=1")),
    "large": Write(http("PUT", body=LARGE), LARGE),
    "conditional": Write(http("PUT", headers={"If-None-Match": "*"})),
    "delete": Write(http("DELETE", body=None), 404, OLD),
    "incr": Write(http("POST", "op=incr", b""), b"1"),
    "append": Write(http("POST", "op=append"), OLD + b"v", OLD),
    "touch": Write(http("POST", "op=touch&ttl=1h", b""), OLD, OLD),
    "pointer": Write(http("PUT", "at=/a", b"2"), b'{"a":2}', OLD),
    "patch": Write(http("PATCH", "", b'{"a":2}', {"Content-Type": "application/merge-patch+json"}), b'{"a":2}', OLD),
    "batch": Write(batch()),
    "batch-member": Write(batch(as_member=True)),
    "atomic": Write(batch("atomic=true"), settings={"mode": "atomic"}),
    "atomic-member": Write(batch("atomic=true", as_member=True), settings={"mode": "atomic"}),
    "frame": Write(frame()),
    "frame-ttl": Write(frame(ttl=3_600_000)),
    "frame-repeatable": Write(frame(is_repeatable=True)),
    "frame-large": Write(frame(LARGE), LARGE),
    "handler": Write(through_worker("POST", "send=set", "set", '{"value":"v"}')),
    "checked": Write(through_worker("PUT", "", "write", "{}"), settings={"mode": "checked"}),
}
APPENDS = [("/v1/logs/plain", "", None), ("/v1/logs/lines", "split=lines", None), ("/v1/logs/all", "w=all", None),
           ("/v1/logs/once", "", {"Idempotency-Key": "1"}), ("/messages", "", None)]
# Enough that some belong to another core, and some to another node.
KEYS = [f"k{number}" for number in range(6)]

each_size = pytest.mark.parametrize("count", [1, 3])
each_source = pytest.mark.parametrize("by_request", [True, False], ids=["request", "setting"])


def configure(node, name, **settings):
    response = node.call("PUT", f"/v1/maps/{name}", json.dumps(settings))
    assert response.status == 200, response.body


def write(node, name, by_request):
    """Writes all keys of the map `name` in the way of that name. Returns the statuses."""
    kind = WRITES[name]
    for key in KEYS if kind.before else []:
        assert node.call("PUT", f"/v1/maps/{name}/{key}", kind.before).status == 201
    configure(node, name, **kind.settings, sync=not by_request)
    return {kind.send(node, name, key, by_request) for key in KEYS}


def values(node, name):
    return {get(node, f"/v1/maps/{name}/{key}") for key in KEYS}


def append(node, path, query, headers):
    return node.call("POST", target(path, query, True), '{"data":1}', headers).status


def until_replicated(nodes):
    def copies():
        return sum(member["replicas"] for member in nodes[0].call("GET", "/v1/cluster").json()["members"])

    until(lambda: all(node.is_ready() for node in nodes) and copies() == 1024 * len(nodes), "all copies exist", 40)
    return nodes


def restart(site, count):
    """Kills all nodes, if there are any, and starts them."""
    kill(site.started)
    return until_replicated(site.start(*range(count), arguments=["--expect", str(count)]))[0]


def check_survival(site, count, by_request, groups):
    node = restart(site, count)
    for names in groups:
        for name in names:
            assert write(node, name, by_request) <= {200, 201, 204}, name
        node = restart(site, count)
        for name in names:
            assert values(node, name) == {WRITES[name].after}, name
    assert all(node.call("GET", f"/v1/maps/touch/{key}").header("kvd-ttl") for key in KEYS)
    assert ("sync" in node.call("GET", "/v1/maps/put").json()["settings"]) != by_request


@each_size
@each_source
def test_synced_writes_survive_a_crash_of_all_nodes(site, count, by_request):
    check_survival(site, count, by_request, [list(reversed(WRITES))])


@pytest.mark.extended
@pytest.mark.timeout(600)
@each_size
@each_source
def test_each_kind_survives_as_the_last_write_before_the_crash(site, count, by_request):
    """A later synced write would also save a kind that does not wait."""
    check_survival(site, count, by_request, [[name] for name in WRITES])


@pytest.mark.extended
@each_size
def test_synced_appends_survive_a_crash_of_all_nodes(site, count):
    node = restart(site, count)
    for path, query, headers in APPENDS:
        assert append(node, path, query, headers) == 201
        node = restart(site, count)
        assert node.call("GET", f"/v1/logs/{path.split('/')[-1]}").json()["last"] == 1, path


@pytest.mark.extended
@each_size
@each_source
def test_synced_writes_are_refused_without_data_directories(start, count, by_request):
    options = ["--cluster", own_cluster(), "--cores", "2", "--expect", str(count)]
    node = until_replicated([start(*options, is_ready=False) for _ in range(count)])[0]
    results = {name: (write(node, name, by_request), values(node, name)) for name in WRITES}
    assert results == {name: ({409}, {kind.before or 404}) for name, kind in WRITES.items()}
    assert {append(node, *each) for each in APPENDS} == {409}
    assert node.call("PUT", "/v1/maps/put/k?sync=false", "v").status == (201 if by_request else 409)
    assert node.call("POST", "/v1/logs/plain", "v").status == 201


def test_invalid_uses_are_rejected(start):
    node = start()
    configure(node, "cache", mode="cache")
    for *call, message in [
        ("PUT", "/k?sync=1", "v", "sync must be"), ("POST", "/v1/logs/l?sync=", "v", "sync must be"),
        ("POST", "/v1/batch", '[{"op":"delete","key":"k","sync":1}]', "sync must be"),
        ("PUT", "/v1/maps/m", '{"sync":"on"}', "sync must be"), ("PUT", "/v1/maps/cache/k?sync=true", "v", "cache"),
        ("PUT", "/v1/maps/m", '{"sync":true,"mode":"cache"}', "cache"),
    ]:
        response = node.call(*call)
        assert response.status == 400 and message in response.json()["detail"], call
    assert batch()(node, "cache", "k", True) == frame()(node, "cache", "k", True) == 400
    assert frame()(node, "m", "k", 2) == frame(LARGE)(node, "m", "k", 2) == 400
    with pytest.raises(frames.Closed, match="malformed"):
        frame()(node, "m", "k", 3)
    assert node.call("GET", "/k?sync=true").status == 404


def test_a_backup_of_a_synced_map_loads_without_data_directories(start, tmp_path):
    source, other = start(), start()
    for key, value in ("small", b"v"), ("large", LARGE):
        source.call("PUT", f"/{key}", value)
    configure(source, "default", sync=True)
    Commands(source).run("snapshot", tmp_path / "file").check_returncode()
    Commands(other).run("restore", tmp_path / "file").check_returncode()
    assert (get(other, "/small"), get(other, "/large")) == (b"v", LARGE)
    assert other.call("GET", "/v1/maps/default").json()["settings"]["sync"] is True


def test_the_map_command_sets_and_keeps_the_setting(start):
    kvd = Commands(start())
    assert "sync: on" in kvd("map", "m", "--sync", "on")
    assert kvd("maps", "m").split()[-1] == "on"
    assert "sync: on" in kvd("map", "m", "--ttl", "1h")
    assert "sync" not in kvd("map", "m", "--sync", "off")


@pytest.mark.extended
@pytest.mark.parametrize("has_directory", [True, False])
def test_commands_ask_for_sync(start, site, has_directory):
    node = site.start(0)[0] if has_directory else start()
    kvd, row, code = Commands(node), b'{"key":"i","value":"v"}\n', 0 if has_directory else 1
    kvd("set", "a", "v"), kvd("set", "b", "v")
    for command in "set k v", "incr n", "del a", "del --prefix b", "log append l v", "log append l", "import":
        assert kvd.run(*command.split(), "--sync", input=row).returncode == code, command
    configure(node, "synced", sync=True)
    assert kvd.run("import", "--map", "synced", input=row).returncode == code
    binary = "--url kvd://{}:{}".format(*node.peer_address)
    for options in ("-w put", "-w append", f"{binary} -w put --idempotent", f"{binary} -w put -m 100k",
                    f"{binary} -w append", f"{binary} -w put --client swift"):
        done = kvd.run("bench", "--sync", "--json", "-r", "4", "-l", "1", *options.split())
        assert json.loads(done.stdout)["refused"] == 4 * code, options
