"""A client that openapi-python-client generates from the OpenAPI document can use every operation."""

import importlib
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from io import BytesIO

import pytest
import yaml

from commands import with_tokens
from node import ROOT, until

DOCUMENT = ROOT / "docs/openapi.yaml"
TOKEN = "0123456789abcdef0123456789abcdef"
METHODS = ("get", "head", "put", "post", "delete", "patch", "options")


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    folder = tmp_path_factory.mktemp("generated")
    (folder / "config.yaml").write_text("post_hooks: []\n")
    done = subprocess.run(
        [sys.executable, "-m", "openapi_python_client", "generate", "--path", DOCUMENT, "--meta", "none",
         "--output-path", folder / "kvd_generated", "--config", folder / "config.yaml"],
        capture_output=True, text=True, timeout=100, check=True)
    # The document explains why JSON Patch has no schema.
    assert set(re.findall(r"WARNING parsing (\w+)", done.stdout + done.stderr)) <= {"PATCH"}, done
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        for name in ("models", "types"):
            importlib.import_module(f"kvd_generated.{name}")
        yield sys.modules["kvd_generated"]


class API:
    """Calls operations by name, with the generated defaults for everything that is not given."""

    def __init__(self, package, client):
        self.package, self.client, self.used = package, client, set()
        paths = yaml.safe_load(DOCUMENT.read_text())["paths"]
        self.tags = {re.sub("([A-Z])", r"_\1", item[method]["operationId"]).lower(): item[method]["tags"][0]
                     for item in paths.values() for method in METHODS if method in item}

    def __call__(self, name, status, *path, **arguments):
        module = importlib.import_module(f"kvd_generated.api.{self.tags[name]}.{name}")
        self.used.add(name)
        response = module.sync_detailed(*path, client=self.client, **arguments)
        assert response.status_code == status, (name, response.content)
        return response

    def file(self, content):
        return self.package.types.File(BytesIO(content))


def use_keys(api, models, kind, *path):
    value = bytes(range(256))
    operations = models.PostKeyOp if kind == "key" else models.PostMapKeyOp
    etag = api(f"put_{kind}", 201, *path, body=api.file(value), ttl="1h", if_none_match="*").headers["etag"]
    assert api(f"get_{kind}", 200, *path, redirect=True).parsed.payload.read() == value
    api(f"get_{kind}", 304, *path, if_none_match=etag, wait="1ms")
    assert api(f"head_{kind}", 200, *path).headers["etag"] == etag
    assert api(f"delete_{kind}", 412, *path, if_match='"1-1-1"').parsed.status == 412
    api(f"delete_{kind}", 204, *path, if_match=etag)
    api(f"head_{kind}", 404, *path)
    assert api(f"post_{kind}", 404, *path, op=operations.TOUCH, ttl="1h").parsed.status == 404
    assert api(f"post_{kind}", 201, *path, op=operations.INCR).parsed == "1"
    api(f"post_{kind}", 200, *path, op=operations.APPEND, body=api.file(b"0"))
    assert api(f"post_{kind}", 200, *path, op=operations.INCR, by=5, renew=False).content == b"15"
    api(f"post_{kind}", 200, *path, body=models.JSONObject.from_dict({"a": 1}))
    api(f"patch_{kind}", 200, *path, body={"b": 2})
    assert api(f"get_{kind}", 200, *path, wait="30s").content == b'{"a":1,"b":2}'
    assert "PATCH" in api(f"options_{kind}", 204, *path).headers["allow"]


def use_maps(api, models):
    settings = models.MapSettings(mode=models.MapSettingsMode.ATOMIC, ttl=3600)
    assert api("put_map_settings", 200, "bank", body=settings).parsed.settings.ttl == "1h"
    assert api("patch_map_settings", 200, "bank", body=models.MapSettings(evict=False)).parsed.settings.ttl == "1h"
    kinds = models.BatchOperationOp
    operations = [models.BatchOperation(op=kinds.PUT, key="n", value="1", map_="bank")] + [
        models.BatchOperation(op=kind, key="n", map_="bank") for kind in (kinds.INCR, kinds.GET, kinds.DELETE)]
    for arguments in {"body": operations}, {"body": models.BatchBodyType1(operations=operations), "atomic": True}:
        assert [result.status for result in api("batch", 200, **arguments).parsed] == [201, 200, 200, 204]
    assert [one.name for one in api("list_maps", 200).parsed.maps] == ["bank", "default", "users"]
    assert api("list_keys", 200, "users").parsed.keys == ["a/b ü"]
    assert api("list_keys", 200, "users", values=True).parsed.keys[0].value == '{"a":1,"b":2}'


def use_ranges(api, models):
    for score, key in enumerate(["a1", "a2", "a3", "b"]):
        api("put_map_key", 201, "scores", key, body=api.file(b"%d" % score))
    assert api("list_keys", 200, "scores", before="a3", read=models.ListKeysRead.COMMITTED).parsed.keys == ["a1", "a2"]
    assert api("list_keys", 200, "scores", count=True, prefix="a").parsed.count == 3
    assert api("list_maps", 200, prefix="scores").parsed.maps[0].index_bytes > 0
    api("delete_keys", 400, "scores", prefix="")
    first = api("delete_keys", 200, "scores", prefix="a", limit=2).parsed
    rest = api("delete_keys", 200, "scores", prefix="a", after=first.next_).parsed
    assert (first.deleted, rest.deleted, rest.next_) == (2, 1, None)
    assert api("delete_keys", 200, "scores").parsed.deleted == 1


def use_handlers(api, models, node):
    def send():
        return node.call("POST", "/v1/maps/jobs/k?send=add", b"2", {"Authorization": f"Bearer {TOKEN}"})

    api("list_keys", 204, "jobs", handle="add")
    with ThreadPoolExecutor() as pool:
        reply = pool.submit(until, lambda: (response := send()).status != 503 and response, "a worker is known")
        job = api("list_keys", 200, "jobs", handle="add", wait="30s").parsed
        api("complete_job", 204, "jobs", done=job.ticket, body=models.JobAnswer(value=job.body, reply="done"))
        assert reply.result().body == b"done"
    api("post_map_key", 202, "jobs", "k", send="add", answer=models.PostMapKeyAnswer.NONE)


def use_watch(api):
    """A generated call returns when the body ends, so a hook reads the start of the stream and cancels it."""
    class Received(Exception):
        pass

    def cancel(response):
        raise Received(next(line for line in response.iter_lines() if line.startswith("data:")))

    hooks = api.client.get_httpx_client().event_hooks["response"]
    hooks.append(cancel)
    with pytest.raises(Received, match="a/b ü"):
        api("watch", 200, map_="users")
    hooks.remove(cancel)


def use_logs(api, models):
    assert api("append_to_log", 201, "events", body=api.file(b"\xff")).parsed.position == 1
    assert api("append_to_log", 201, "events", body=api.file(b"a\nb"), split=models.AppendToLogSplit.LINES
               ).parsed.last == 3
    assert [message.value for message in api("read_log", 200, "events").parsed.messages] == ["/w==", "a", "b"]
    assert [message.value for message in api("read_log", 200, "events", from_="-1").parsed.messages] == ["b"]
    assert api("get_log_message", 200, "events", 1).parsed.payload.read() == b"\xff"
    api("put_log_settings", 200, "events", body=models.PutLogSettingsBody.from_dict({"keep": {"messages": 9}}))
    assert api("list_logs", 200).parsed.logs[0].keep.messages == 9
    api("delete_log", 204, "events")
    api("append_message", 201, body=models.AppendMessageBody(data={"a": 1}))
    assert api("read_messages", 200).parsed.data == [{"a": 1}]


def use_groups(api, models):
    settings, actions = models.PutLogSettingsBody(attempts=1, timeout="1m"), models.AppendToLogOp
    assert api("put_log_settings", 201, "jobs", group="g", body=settings).parsed.attempts == 1
    api("append_to_log", 201, "jobs", body=api.file(b"a\nb"), split=models.AppendToLogSplit.LINES)
    first, second = api("append_to_log", 200, "jobs", group="g", op=actions.TAKE, limit=2, wait="1s").parsed.messages
    assert api("append_to_log", 200, "jobs", done=first.ticket).parsed.stale == []
    api("append_to_log", 200, "jobs", retry=second.ticket)
    api("append_to_log", 409, "jobs", touch=second.ticket)
    assert api("read_log", 200, "jobs", group="g", state=models.ReadLogState.DEAD).parsed.messages[0].attempt == 1
    assert api("read_log", 200, "jobs", group="g").parsed.dead == 1
    assert api("append_to_log", 200, "jobs", group="g", op=actions.REQUEUE).parsed.count == 1
    assert api("read_log", 200, "jobs", groups=True).parsed.groups[0].backlog == 1
    assert api("list_logs", 200, prefix="jobs").parsed.logs[0].groups == 1
    api("delete_log", 204, "jobs", group="g")
    api("read_log", 404, "jobs", group="g")


def use_locks_and_byte_ranges(api, models):
    settings = models.MapSettings(lease=True, cache_control="max-age=60")
    assert api("put_map_settings", 200, "locks", body=settings).parsed.settings.lease
    for status in 201, 412:
        api("put_map_key", status, "locks", "k", body=api.file(b"ada"), if_none_match="*", ttl="1h", wait="1ms")
    part = api("get_map_key", 206, "locks", "k", range_="bytes=1-")
    assert (part.content, part.headers["cache-control"]) == (b"da", "max-age=60")
    api("get_map_key", 416, "locks", "k", range_="bytes=9-")


def use_node(api):
    name = api("get_status", 200).parsed.node.name
    assert api("get_health", 200).parsed.quorum
    assert api("get_liveness", 200).parsed == api("get_readiness", 200).parsed == "ok\n"
    assert api("get_cluster", 200).parsed.members[0].name == api("get_usage", 200).parsed.nodes[0].name == name
    assert api("get_ring", 200, key="k").parsed.owner == api("get_ring", 200).parsed.nodes[0].name == name
    assert api("get_top", 200).parsed.largest_keys[0].key
    level = api("get_log_level", 200).parsed.level
    assert api("set_log_level", 200, level=level).parsed.level == "info"
    assert api("list_lost_writes", 200).parsed.lost == []
    assert "kvd_keys" in api("get_metrics", 200).parsed
    assert api("recover", 409, data=True).parsed.status == 409
    assert api("restore_snapshot", 200, body=api("get_snapshot", 200).parsed).parsed.kept > 0
    api("start_session", 204)
    api("end_session", 204)


def test_every_operation_works_with_a_token(package, start, tmp_path):
    node = with_tokens(start, tmp_path, f"admin {TOKEN}")
    with package.Client(node.url, raise_on_unexpected_status=True) as client:
        assert API(package, client)("get_key", 401, "k").parsed.status == 401
    with package.AuthenticatedClient(node.url, token=TOKEN, raise_on_unexpected_status=True) as client:
        api = API(package, client)
        use_keys(api, package.models, "key", "a/b ü")
        use_keys(api, package.models, "map_key", "users", "a/b ü")
        use_maps(api, package.models)
        use_ranges(api, package.models)
        use_handlers(api, package.models, node)
        use_watch(api)
        use_logs(api, package.models)
        use_groups(api, package.models)
        use_locks_and_byte_ranges(api, package.models)
        use_node(api)
    assert api.used == set(api.tags)
