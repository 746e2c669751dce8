"""`kvd maps` and `kvd logs`."""

import json

from commands import Commands, with_tokens


def table(text):
    return [" ".join(line.split()) for line in text.splitlines()]


def test_maps(start):
    kvd = Commands(start())
    kvd("import", input=b"map,key,value\nusers,a,1\nusers,b,2\n")
    kvd("map", "sessions", "--evict", "off", "--quota", "1KiB")
    kvd("map", "sessions", "--ttl", "30m", "--mode", "cache")
    assert table(kvd("maps")) == [
        "NAME KEYS MODE TTL REPLICAS HISTORY EVICT QUOTA BYTES EVICTIONS SYNC",
        "default 0 replicated none default 0 default none 0 0 off", "sessions 0 cache 30m default 0 off 1024 0 0 off",
        "users 2 replicated none default 0 default none 80 0 off"]
    assert [(row["name"], row["keys"]) for row in kvd.json("maps", "u")] == [("users", 2)]


def test_logs(start):
    node = start()
    kvd = Commands(node)
    assert table(kvd("logs")) == ["NAME MESSAGES BYTES FIRST LAST KEEP"] and kvd.json("logs") == []
    kvd("log", "append", "news", input=b"one\ntwo\n")
    node.call("PUT", "/v1/logs/orders", '{"keep":{"messages":5,"age":"1h"}}')
    size = kvd.json("logs", "n")[0]["bytes"]
    assert table(kvd("logs"))[1:] == [f"news 2 {size} 1 2 all", "orders 0 0 1 0 5 messages, 1h"]


def test_all_pages_are_listed(start):
    node = start()
    names = [f"m{number:04}" for number in range(1100)]
    node.call("POST", "/v1/batch", json.dumps([{"op": "put", "map": name, "key": "k", "value": 1} for name in names]))
    assert [row["name"] for row in Commands(node).json("maps", "m")] == names


def test_a_token_sees_only_its_maps(start, tmp_path):
    node = with_tokens(start, tmp_path, "write 0123456789abcdefghij shop-")
    kvd = Commands(node, KVD_TOKEN="0123456789abcdefghij")
    kvd("set", "k", "v", "--map", "shop-a")
    assert [row["name"] for row in kvd.json("maps")] == ["shop-a"]
    assert "KVD_TOKEN" in Commands(node).error("logs")
