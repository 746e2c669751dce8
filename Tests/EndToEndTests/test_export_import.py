"""`kvd export` and `kvd import`."""

import csv
import gzip
import io
import json
import os
import pty
import random
import socket
import subprocess
import threading
from types import SimpleNamespace
from urllib.parse import quote

import pytest

from commands import Commands, with_tokens
from node import BINARY, own_cluster, until

TOKEN = "0123456789abcdefghij"
TEXT, JSON, BINARY_TYPE = "text/plain; charset=utf-8", "application/json", "application/octet-stream"
# Cells that a spreadsheet would evaluate or convert.
RISKY = ["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", " =1", "007", "1e5", "1/2", "2024-01-02", "12:30", "50%", "$5", "€5",
         "(5)", ".5", "TRUE", "false", "MARCH1", "Jan 5", "＝1", "9" * 60, "'=1", "''007"]
# By key: the value and its content type.
AWKWARD = {
    "text": (b"hello", TEXT), "empty": (b"", TEXT), "untyped": (b"plain", BINARY_TYPE),
    "binary": (bytes(range(256)), BINARY_TYPE), "png": (b"\x89PNG\r\n", "image/png"), "latin": (b"caf\xe9", TEXT),
    "odd type": (b"x", '=a/b; q="1,2"'), "object": (b'{"a": [1.50, null]}', JSON), "string": (b'"quoted"', JSON),
    "null": (b"null", JSON), "indented": (b'{\n  "a": 1\n}\n', JSON), "not json": (b"{", JSON),
    "deep": (b"[" * 128 + b"]" * 128, JSON), "looks like json": (b"[1]", TEXT),
    'a,b;"c"\r\nd ': ('é, "🙂";\n\\ '.encode(), TEXT), "crlf": (b"a\r\nb\r", TEXT), "nul\0": (b"a\0b", TEXT),
    "'tis": (b"'tis", TEXT), "health": (b"'", TEXT), "..": (b"#", TEXT), "key": (b"value", TEXT),
    "no subtype": (b"x", "json"), "large": (b"\xfe" * 70_000, BINARY_TYPE),
    **{cell: (cell.encode(), TEXT) for cell in RISKY},
}


@pytest.fixture
def kvd(node):
    return Commands(node)


def path(space, key):
    return f"/v1/maps/{space}/{quote(key, safe='')}"


def store(node, space, entries, headers=None):
    for key, (value, kind) in entries.items():
        assert node.call("PUT", path(space, key), value, {"Content-Type": kind, **(headers or {})}).status < 300


def contents(node, space, headers=None):
    """A map's values and content types, read without the commands."""
    page = node.call("GET", f"/v1/maps/{space}?limit=10000", headers=headers).json()
    assert page["next"] is None
    responses = {key: node.call("GET", path(space, key), headers=headers) for key in page["keys"]}
    return {key: (response.body, response.header("content-type")) for key, response in responses.items()}


def values(node, space):
    return {key: value.decode() for key, (value, _) in contents(node, space).items()}


def seconds_left(node, space, key, headers=None):
    ttl = node.call("GET", path(space, key), headers=headers).header("kvd-ttl")
    return ttl and int(ttl.removesuffix("ms")) / 1000


def lines(*rows):
    return "".join(json.dumps(row) + "\n" for row in rows).encode()


def numbered(count, **more):
    return lines(*({"key": f"key-{number}", "value": f"{number}", **more} for number in range(count)))


class TestRoundTrip:
    @pytest.mark.parametrize("name, options", [
        ("all.jsonl", []), ("all.CSV", []), pytest.param("raw.csv", ["--raw"], marks=pytest.mark.extended)])
    def test_a_cluster_is_copied_exactly(self, start, tmp_path, name, options):
        old, new, file = start(), start(), tmp_path / name
        spaces = {"default": {}, "bank": {"mode": "atomic"}, "2024": {"mode": "cache"}}
        for space, settings in spaces.items():
            for node in old, new:
                node.call("PUT", f"/v1/maps/{space}", json.dumps(settings))
            store(old, space, AWKWARD)
        old.call("POST", "/v1/logs/orders", "not a key")
        count = 3 * len(AWKWARD)
        assert Commands(old)("export", file, *options) == f"{count} keys exported to {file}\n"
        done = Commands(new).run("import", file, *options)
        assert (done.returncode, done.stdout) == (0, b"%d keys imported\n" % count), done
        for space in spaces:
            assert contents(new, space) == AWKWARD

    @pytest.mark.extended
    def test_with_a_token_for_some_maps(self, start, tmp_path):
        node = with_tokens(start, tmp_path, f"write {TOKEN} shop-")
        kvd, headers = Commands(node, KVD_TOKEN=TOKEN), {"Authorization": f"Bearer {TOKEN}"}
        assert kvd("import", "--map", "shop-a", input=numbered(600)) == "600 keys imported\n"
        store(node, "shop-a", AWKWARD, headers)
        exported = kvd("export", "--map", "shop-a").encode()
        assert kvd.run("import", "--map", "shop-b", input=exported).returncode == 0
        copy = contents(node, "shop-b", headers)
        assert copy == contents(node, "shop-a", headers) and len(copy) == 600 + len(AWKWARD)
        assert "--map" in kvd.error("export")
        assert "line 2:" in kvd.error("import", input=b"map,key,value\nother,k,v\nshop-c,k,v\n")
        assert kvd("import", "--skip-existing", input=b"map,key,value,ttl\nshop-c,k,w\nshop-c,l,w,1h\n") == (
            "1 key imported, 1 skipped\n")
        assert 3500 < seconds_left(node, "shop-c", "l", headers) <= 3600
        assert "KVD_TOKEN" in Commands(node).error("import", input=numbered(1))

    @pytest.mark.parametrize("format, is_selected", [("jsonl", False), ("csv", True)])
    def test_times_to_live(self, start, format, is_selected):
        node = start()
        kvd = Commands(node)
        node.call("PUT", path("a", "lasting"), "v")
        for space in "ab":
            kvd("map", space, "--ttl", "100s")
        node.call("PUT", path("a", "mortal") + "?ttl=1h", "v")
        node.call("PUT", path("a", "touched"), "v")
        node.call("POST", path("a", "touched") + "?op=touch&ttl=2h")
        exported = kvd("export", "--format", format, *(["--map", "a"] * is_selected))
        kvd("import", "--map", "b", input=exported.encode())
        assert seconds_left(node, "b", "lasting") is None
        assert 3500 < seconds_left(node, "b", "mortal") <= 3600 < 7100 < seconds_left(node, "b", "touched") <= 7200

    def test_many_batches_and_selections(self, kvd, node, space):
        assert kvd("import", "--map", space, input=numbered(4500)) == "4500 keys imported\n"
        kvd("set", "key-1", "in another map")
        for prefix in "", "key-1", "key-449":
            rows = [json.loads(line) for line in kvd("export", "--map", space, "--prefix", prefix).splitlines()]
            expected = [(f"key-{number}", f"{number}") for number in range(4500) if f"key-{number}".startswith(prefix)]
            assert sorted((row["key"], row["value"]) for row in rows) == sorted(expected)

    @pytest.mark.extended
    def test_a_value_of_the_largest_size(self, start, tmp_path):
        node, value = start(), random.Random(1).randbytes(64 << 20)
        kvd = Commands(node)
        node.call("PUT", "/large", value)
        kvd("export", tmp_path / "large.csv")
        kvd("import", "--map", "copy", input=(tmp_path / "large.csv").read_bytes())
        assert node.call("GET", "/v1/maps/copy/large").body == value

    @pytest.mark.extended
    def test_in_a_cluster(self, start):
        name = own_cluster()
        nodes = [start("--cluster", name, "--expect", "3", "--cores", "1", is_ready=False) for _ in range(3)]
        until(lambda: all(node.is_ready() for node in nodes), "a cluster", 30)
        assert Commands(nodes[0])("import", input=numbered(20_000)) == "20000 keys imported\n"
        rows = Commands(nodes[1])("export").splitlines()
        assert len(rows) == len(set(rows)) == 20_000
        assert Commands(nodes[2])("del", "--prefix", "key-1") == "11111 keys deleted\n"


class TestExport:
    def test_cells_stay_text_in_a_spreadsheet(self, kvd, node, space, tmp_path):
        store(node, space, {f"k{number:02}": (cell.encode(), TEXT) for number, cell in enumerate(RISKY)})
        store(node, space, {"=key": (b"plain 'text'", TEXT)})
        kvd("export", tmp_path / "a.csv", "--map", space)
        text = (tmp_path / "a.csv").read_bytes().decode()
        assert text.startswith("\ufeffmap,key,value,ttl,type,base64\n")
        first, *rows = csv.DictReader(io.StringIO(text))
        assert (first["key"], first["value"]) == ("'=key", "plain 'text'")
        assert [row["value"] for row in rows] == ["'" + cell for cell in RISKY]
        _, *rows = csv.DictReader(io.StringIO(kvd("export", "--map", space, "--format", "csv", "--raw")))
        assert [row["value"] for row in rows] == RISKY

    def test_hidden_keys_of_a_former_mode_are_omitted(self, kvd, space):
        kvd("set", "hidden-" + space, "v", "--map", space)
        kvd("map", space, "--mode", "atomic", "--force")
        kvd("set", "hidden-" + space + "-not", "v", "--map", space)
        assert [json.loads(line)["key"][-3:] for line in kvd("export", "--prefix", "hidden-" + space).splitlines()] == [
            "not"]

    def test_an_atomic_map_is_exported_at_one_moment(self, start):
        node = start(limits={"catchUpRate": 2 << 20})
        kvd, count = Commands(node), 400
        kvd("map", "bank", "--mode", "atomic")
        kvd("import", "--map", "bank", input=lines(
            *({"key": f"{number}".ljust(2000, "."), "value": "100"} for number in range(count))))
        stop = threading.Event()

        def transfer():
            generator = random.Random(1)
            with node.connect() as connection:
                while not stop.is_set():
                    pair = zip(generator.sample(range(count), 2), (1, -1))
                    batch = [{"op": "incr", "map": "bank", "key": f"{n}".ljust(2000, "."), "by": by} for n, by in pair]
                    assert connection.call("POST", "/v1/batch?atomic=true", json.dumps(batch).encode()).status == 200
                    stop.wait(0.005)

        thread = threading.Thread(target=transfer)
        thread.start()
        try:
            balances = [int(json.loads(line)["value"]) for line in kvd("export").splitlines()]
        finally:
            stop.set()
            thread.join()
        assert (len(balances), sum(balances)) == (count, 100 * count) and set(balances) != {100}

    @pytest.mark.parametrize("damage, word", [
        (lambda data: data[:-40], "incomplete"), (lambda data: data.replace(b"precious", b"Precious"), "damaged")])
    def test_a_failed_export_keeps_the_old_file(self, node, tmp_path, damage, word):
        node.call("PUT", "/precious", "v")
        snapshot = subprocess.run([BINARY, "snapshot", "-", "--node", node.url], capture_output=True).stdout
        (file := tmp_path / "old.jsonl").write_text("old")
        with socket.create_server(("127.0.0.1", 0)) as listener:
            def serve():
                with listener.accept()[0] as connection:
                    connection.recv(4096)
                    connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n" + damage(snapshot))

            threading.Thread(target=serve, daemon=True).start()
            assert word in Commands(SimpleNamespace(url="%s:%d" % listener.getsockname())).error("export", file)
        assert file.read_text() == "old" and list(tmp_path.iterdir()) == [file]

    def test_a_full_disk(self, kvd):
        kvd("set", "something", "v")
        assert "No space left" in kvd.error("export", "/dev/full")


CLEAN = 'key,value\nä,"1,5"\nb,"two\nlines"\n'
EXPECTED = {"ä": "1,5", "b": "two\nlines"}
CLEAN_JSON = '{"key":"ä","value":"1,5"}\n{"key":"b","value":"two\\nlines"}\n'


class TestImport:
    @pytest.mark.parametrize("data", [
        CLEAN.encode("utf-8-sig"), CLEAN.encode("utf-16"), CLEAN.encode("utf-16-be"), CLEAN.rstrip().encode(),
        'key,value\r\nä,"1,5"\r\nb,"two\nlines"\r\n'.encode(), 'key,value\rä,"1,5"\rb,"two\nlines"\r'.encode(),
        '\n;\nKey;Value;\nä;1,5;\n;;\n  \nb;"two\nlines";\n\n'.encode(),
        'sep=|\n"value"|"key"\n1,5|ä\n"two\nlines"|b\n'.encode(), 'key\tvalue\nä\t1,5\nb\t"two\nlines"\n'.encode(),
        'key, value\nä, "1,5" \n# note\nb , "two\nlines"\n'.encode(),
        CLEAN_JSON.encode("utf-8-sig"), CLEAN_JSON.replace("\n", "\r\n \r\n").encode("utf-16"),
        CLEAN_JSON.replace("key", "Key").replace("\n{", "\n\ufeff{").rstrip().encode()], ids=range(13))
    def test_files_as_people_save_them(self, kvd, node, space, data):
        assert kvd("import", "--map", space, input=data) == "2 keys imported\n"
        assert values(node, space) == EXPECTED

    def test_ignored_lines_and_columns_are_mentioned(self, kvd, node, space):
        done = kvd.run("import", "--map", space, input=b"Stock, 2024\nkey,value,note\na,1,x\n")
        assert done.returncode == 0 and b"1 line before the header" in done.stderr and b'column "note"' in done.stderr
        done = kvd.run("import", "--map", space, input=lines(*[{"key": "b", "value": 2, "tll": 1}] * 2))
        assert done.returncode == 0 and done.stderr.count(b'field "tll"') == 1
        assert contents(node, space) == {"a": (b"1", TEXT), "b": (b"2", JSON)}

    def test_a_file_without_a_header(self, kvd, node, space):
        assert "--columns" in kvd.error("import", "--map", space, input=b"x;a;1\n")
        kvd("import", "--map", space, "--columns=-,key,value", input=b"x;a;1\n")
        assert values(node, space) == {"a": "1"}
        assert "--columns" in kvd.error("import", "--columns", "key,valeu", code=64)

    @pytest.mark.parametrize("rows, errors", [
        ([b"key,value,ttl,type,base64,map", b'first,"1\n"', b",1", b"k", b"k,1,soon", b"k,1,,a/\x01b", b"k,*,,,true",
          b"k,1,,,maybe", b"k,1,,,,a/b", b"k,1,,,,,x", b"k,caf\xe9", b'k,"a"b', b"k" * 20_000 + b",1", b"last,1",
          b'k,"open', b"k,swallowed"],
         {"line 4": "key is missing", "line 5": "value is missing", "line 6": "ttl", "line 7": "type",
          "line 8": "base64", "line 9": "flag", "line 10": "map name", "line 11": "cells", "line 12": "UTF-8",
          "line 13": "quote", "line 14": "limits.key", "lines 16 to 17": "never closed"}),
        ([b'{"key":"first","value":"1\\n"}', b"", b'{"key":"k","value":', b"[1]", b'{"value":1}', b'{"key":"k"}',
          b'{"key":[],"value":1}', b'{"key":"k","value":1,"value":2}', b'{"key":"k","value":1,"ttl":-1}',
          b'{"key":"k","value":1,"base64":true}', b'{"key":"last","value":"1","ttl":null}'],
         {"line 3": "invalid JSON", "line 4": "object", "line 5": "key is missing", "line 6": "value is missing",
          "line 7": "string", "line 8": "twice", "line 9": "ttl", "line 10": "string"})], ids=["csv", "jsonl"])
    def test_bad_rows_are_reported_by_line_and_the_others_imported(self, kvd, node, space, rows, errors):
        done = kvd.run("import", "--map", space, input=b"\r\n".join(rows) + b"\r\n")
        assert (done.returncode, done.stdout) == (1, b"2 keys imported, %d rows failed\n" % len(errors)), done
        reported = dict(line.split(": ", 3)[2:] for line in done.stderr.decode().splitlines())
        assert reported.keys() == errors.keys() and all(errors[line] in reported[line] for line in errors), reported
        assert values(node, space) == {"first": "1\n", "last": "1"}

    def test_rows_that_span_reads(self, kvd, node, space, tmp_path):
        # The first read ends after 256 KiB: between the two quotes, and between CR and LF.
        for rest in '""b"\r\nc,d\r\n,bad\r\n', '"\r\nc,d\r\n,bad\r\n':
            start = 'key,value\r\na,"'
            filler = "x" * ((256 << 10) - len(start) - (1 if rest.startswith('""') else 2))
            (tmp_path / "file").write_bytes((start + filler + rest).encode())
            assert "line 4: the key is missing" in kvd.error("import", tmp_path / "file", "--map", space)
            assert values(node, space) == {"a": filler + '"b' * rest.startswith('""'), "c": "d"}

    def test_only_the_first_errors_are_shown(self, kvd):
        done = kvd.run("import", "--json", input=b"key,value\n" + b",1\n" * 500)
        assert json.loads(done.stdout) == {"imported": 0, "skipped": 0, "failed": 500}
        assert len(done.stderr.splitlines()) == 101

    @pytest.mark.parametrize("data, word", [
        (b'[{"key":"a","value":1}]', "jq -c"), (b'{\n "key": "a"\n}', "jq -c"), (gzip.compress(b"a"), "zcat"),
        (b"PK\3\4", "workbook"), (b"\x89kvd", "kvd restore"), (b"key,value,Key\n", "two columns")], ids=range(6))
    def test_other_formats_are_named(self, kvd, data, word):
        assert word in kvd.error("import", input=data)

    def test_empty_and_missing_files(self, kvd, tmp_path):
        assert {kvd("import", input=data) for data in (b"", b"\xef\xbb\xbf", b"\n", b"key,value")} == {
            "0 keys imported\n"}
        assert "No such file" in kvd.error("import", tmp_path / "missing")
        assert "directory" in kvd.error("import", tmp_path)

    def test_the_later_of_two_rows_wins_unless_existing_keys_are_skipped(self, kvd, node, space):
        sizes = {"a": (1, 2), "b": (1, 20_000), "c": (20_000, 1), "d": (1, 70_000), "e": (70_000, 1)}
        data = lines(*({"key": key, "value": "x" * size} for key, pair in sizes.items() for size in pair))
        assert kvd("import", "--map", space, "--skip-existing", input=data) == "5 keys imported, 5 skipped\n"
        assert values(node, space) == {key: "x" * first for key, (first, _) in sizes.items()}
        assert kvd("import", "--map", space, input=data) == "10 keys imported\n"
        assert values(node, space) == {key: "x" * second for key, (_, second) in sizes.items()}

    def test_the_ttl_comes_from_the_row_the_option_or_the_map(self, kvd, node, space):
        kvd("map", space, "--ttl", "1000s")
        kvd("import", "--map", space, input=b"key,value,ttl\nmap,v,\nnever,v,0\n")
        kvd("import", "--map", space, "--ttl", "2000s", input=b"key,value,ttl\noption,v,\nrow,v,3000.0\n")
        assert [round(seconds_left(node, space, key), -3) for key in ("map", "option", "row")] == [1000, 2000, 3000]
        assert seconds_left(node, space, "never") is None

    def test_an_unusual_type_is_kept_with_a_warning(self, kvd, node, space):
        done = kvd.run("import", "--map", space, input=b"key,value,type\nk,1,text\n")
        assert done.returncode == 0 and b'warning: line 2: the type "text"' in done.stderr
        assert contents(node, space) == {"k": (b"1", "text")}

    @pytest.mark.parametrize("maps", [(b"a", b"b"), (b"", b"b"), (b"a", b"")])
    def test_two_maps_are_not_merged(self, kvd, node, space, maps):
        assert "line 3: --map" in kvd.error("import", "--map", space, input=b"map,key,value\n%s,k,1\n%s,k,2\n" % maps)
        assert values(node, space) == {"k": "1"}

    def test_a_dry_run_writes_nothing(self, kvd, node, space):
        done = kvd.run("import", "--map", space, "--dry-run", input=b"key,value\na,1\n,2\n")
        assert (done.returncode, done.stdout) == (1, b"1 key would be imported, 1 row failed\n")
        assert values(node, space) == {}

    def test_workers_check_imported_rows(self, kvd, node, space):
        kvd("map", space, "--mode", "checked")
        jobs = f"/v1/maps/{space}?handle=write"
        node.call("GET", jobs)
        with subprocess.Popen([BINARY, "import", "--map", space], env=kvd.environment, stdin=subprocess.PIPE,
                              stderr=subprocess.PIPE, stdout=subprocess.DEVNULL) as process:
            process.stdin.write(b"key,value\ngood,1\nbad,-1\n")
            process.stdin.close()
            for _ in range(2):
                job = node.call("GET", jobs + "&wait=5s").json()
                verdict = {"status": 422, "reply": "Negative."} if job["body"] == "-1" else {}
                node.call("POST", f"/v1/maps/{space}?done={job['ticket']}", json.dumps(verdict))
            assert b"line 3: Negative." in process.stderr.read()
        assert values(node, space) == {"good": "1"}

    def test_rows_of_a_slow_pipe_are_stored_as_they_arrive(self, kvd, node, space):
        with subprocess.Popen([BINARY, "import", "--map", space], env=kvd.environment, stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE) as process:
            process.stdin.write(b'{"key":"a","value":"1"}\n{"key":"b",')
            process.stdin.flush()
            until(lambda: values(node, space) == {"a": "1"}, "the first row is stored")
            assert process.communicate(b'"value":"2"}')[0] == b"2 keys imported\n"

    def test_full_memory_says_where_to_continue(self, start):
        node = start("--cores", "1", memory="16MiB")
        message = Commands(node).error("import", input=numbered(600, value="x" * 50_000))
        line = int(message.partition("Rows from line ")[2].split()[0])
        assert "memory" in message.lower() and 1 < line < 600
        assert {f"key-{number}" for number in range(line - 1)} <= set(Commands(node)("keys").split())


@pytest.mark.parametrize("name", ["keys.jsonl", "keys.csv"])
def test_an_empty_export_does_not_replace_a_full_one(kvd, space, tmp_path, name):
    file = tmp_path / name
    for _ in range(2):
        assert kvd("export", file, "--map", space).startswith("0 keys")
    kvd("set", "k", "v", "--map", space)
    kvd("export", file, "--map", space)
    exported = file.read_bytes()
    assert "--force" in kvd.error("export", file, "--map", space + "-misspelt")
    assert file.read_bytes() == exported and os.listdir(tmp_path) == [name]
    assert kvd("export", file, "--map", space + "-misspelt", "--force").startswith("0 keys")


def test_a_terminal_shows_a_progress_bar(kvd, space, tmp_path):
    (tmp_path / "in").write_bytes(numbered(3))
    for arguments in ["import", tmp_path / "in", "--map", space], ["export", tmp_path / "out"]:
        screen, terminal = pty.openpty()
        assert kvd.run(*arguments, stderr=terminal).returncode == 0
        os.close(terminal)
        shown = os.read(screen, 65536)
        os.close(screen)
        assert shown.startswith(b"\r[") and b"% " in shown and shown.endswith(b"\r\x1b[K")
