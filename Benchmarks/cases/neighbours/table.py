"""All neighbours, in the order in which they run."""

from collections.abc import Callable
from dataclasses import dataclass

from harness.load import Load

from . import kvd, valkey
from .workload import MB, VALUE, Rounds, Workload, idle


@dataclass(frozen=True)
class Neighbour:
    name: str
    description: str  # may name the fields of `Sizes` in braces
    kvd: Workload
    valkey: Workload | None = None
    # The neighbour that runs the same operation one at a time. Its stall is allowed in addition to the budget.
    single: str | None = None


def bind(workload: Callable[..., Rounds], *arguments: object, **options: object) -> Workload:
    return lambda session: workload(session, *arguments, **options)


INCREMENT = ("POST", "?op=incr&at=/n")
WRITES = Load(workload="put", keys=10_000, pipeline=64, warmup="0s")

# The neighbours of a group share a cluster.
GROUPS = {
    "listings": [
        Neighbour("idle", "no requests", idle, idle),
        Neighbour("list-prefix", "10 of {keys:,} keys by prefix",
                  bind(kvd.listing, "large?prefix=key000001", 10), bind(valkey.listing, "key000001", 10)),
        Neighbour("list-all", "{keys:,} keys in pages of 10,000",
                  bind(kvd.listing, "large?limit=10000", None), bind(valkey.listing, "key0", None)),
        Neighbour("list-small", "a map of 10 keys", bind(kvd.listing, "small?prefix=key", 10)),
        Neighbour("list-default", "1,000 keys of the default map", bind(kvd.listing, "default?prefix=key", 1000)),
        Neighbour("sorted-50", "a sorted page of 50",
                  bind(kvd.first_page, "large?order=key", 50), bind(valkey.first_page, 50)),
        Neighbour("sorted-10000", "a sorted page of 10,000",
                  bind(kvd.first_page, "large?order=key", 10_000), bind(valkey.first_page, 10_000)),
        Neighbour("top-ten", "the 10 highest scores",
                  bind(kvd.first_page, "scores?order=-value", 10), bind(valkey.first_page, 10)),
        Neighbour("list-atomic", "a page of an atomic map", kvd.atomic_listing),
        Neighbour("status", "/metrics, /v1/maps and /v1/top", kvd.status, valkey.status),
        Neighbour("watch-start", "a watch of 10 keys by prefix",
                  bind(kvd.start_watches, "map=large&prefix=key{:06}", 1, 10)),
        Neighbour("watch-start-50", "50 watches of a small map", bind(kvd.start_watches, "map=small", 50, 10)),
        Neighbour("watch-all", "a watch of all scores", bind(kvd.start_watches, "map=scores", 1, None)),
        Neighbour("delete-prefix", "10 of {keys:,} keys deleted", kvd.delete_prefix, valkey.delete_prefix),
    ],
    "removals": [
        Neighbour("clear", "{removals:,} keys deleted", kvd.clear, valkey.clear),
        Neighbour("clear-prefix", "{removals:,} keys deleted by one request", kvd.clear_on_server),
        Neighbour("expiry", "{removals:,} keys expire together", kvd.expiry, valkey.expiry),
        Neighbour("lower-quota", "most of {removals:,} keys evicted", kvd.lower_quota),
    ],
    "values": [
        Neighbour("touch", "1 MB, 50 clients", bind(kvd.on_document, "POST", "?op=touch&ttl=1h", clients=50),
                  bind(valkey.on_value, "EXPIRE", 3600)),
        Neighbour("append", "1 MB, 50 clients", bind(kvd.on_document, "POST", "?op=append", " ", clients=50),
                  bind(valkey.on_value, "APPEND", " ")),
        Neighbour("edit", "JSON increment in 1 MB",
                  bind(kvd.on_document, *INCREMENT), bind(valkey.on_hash, "HINCRBY", 1), single="edit"),
        Neighbour("edit-50", "JSON increment, 50 clients", bind(kvd.on_document, *INCREMENT, clients=50),
                  bind(valkey.on_hash, "HINCRBY", 1, clients=50), single="edit"),
        Neighbour("edit-pipelined", "{depth} JSON increments", bind(kvd.on_document, *INCREMENT, pipelined=True),
                  bind(valkey.on_hash, "HINCRBY", 1, pipelined=True), single="edit"),
        Neighbour("read-at", "GET ?at= in 1 MB, 50 clients", bind(kvd.on_document, "GET", "?at=/n", clients=50),
                  bind(valkey.on_hash, "HGET", clients=50), single="edit"),
        Neighbour("patch", "JSON Patch of 1,000 operations",
                  bind(kvd.on_document, "PATCH", "", kvd.PATCH, "Content-Type: application/json-patch+json\r\n"),
                  single="patch"),
        Neighbour("put-1mb-one", "one client",
                  bind(kvd.large_value, "PUT", MB, 1), bind(valkey.on_value, "SET", clients=1)),
        Neighbour("put-1mb", "16 clients",
                  bind(kvd.large_value, "PUT", MB, 16), bind(valkey.on_value, "SET", clients=16), single="put-1mb-one"),
        Neighbour("get-1mb", "16 clients",
                  bind(kvd.large_value, "GET", MB, 16), bind(valkey.on_value, "GET", clients=16)),
        Neighbour("put-10mb", "one client",
                  bind(kvd.large_value, "PUT", 10 * MB, 1), bind(valkey.on_value, "SET", size=10 * MB, clients=1)),
    ],
    "pipelines": [
        Neighbour("pipelined-get", "10,000 deep", bind(kvd.plain, "GET"), bind(valkey.plain, "GET")),
        Neighbour("pipelined-put", "10,000 deep", bind(kvd.plain, "PUT", "", VALUE), bind(valkey.plain, "SET", VALUE)),
        Neighbour("pipelined-linearizable", "10,000 deep", bind(kvd.plain, "GET", "?read=linearizable")),
        Neighbour("pipelined-50", "PUTs, 50 clients, 64 deep",
                  bind(kvd.generated, WRITES), bind(kvd.generated, WRITES)),
        Neighbour("pipelined-binary", "PUTs in frames, 4,096 deep",
                  bind(kvd.generated, WRITES.but(protocol="binary", connections=1, pipeline=4096))),
        Neighbour("batch-get", "10,000 values of 1 kB", kvd.batch_get, valkey.batch_get),
        Neighbour("batch-put", "10,000 values of 30 bytes", kvd.batch_put, bind(valkey.batch_put, 10_000, 30)),
        Neighbour("batch-atomic", "100 writes", kvd.atomic_batch, bind(valkey.batch_put, 100, 100)),
    ],
    "crowds": [
        Neighbour("capped-append", "appends beside {crowd:,} logs", kvd.capped_appends, valkey.capped_appends),
        Neighbour("log-page", "1,000 messages", kvd.log_pages, valkey.log_pages),
        Neighbour("queue", "32 workers, batches of 256", bind(kvd.busy_queue, 256), bind(valkey.busy_queue, 256)),
        Neighbour("long-polls", "PUTs beside {crowd:,} long polls", kvd.long_polls, valkey.long_polls),
        Neighbour("watched-prefixes", "PUTs beside {crowd:,} prefixes",
                  bind(kvd.watched_puts, is_shared=False), bind(valkey.watched_puts, is_shared=False)),
        Neighbour("watched-key", "PUTs to {crowd:,} watchers",
                  bind(kvd.watched_puts, is_shared=True), bind(valkey.watched_puts, is_shared=True)),
        Neighbour("reports", "/v1/ring on {crowd:,} connections", kvd.reports, valkey.reports),
        Neighbour("disconnect", "{crowd:,} watchers disconnect", kvd.watchers_disconnect, valkey.watchers_disconnect),
    ],
    "cache": [Neighbour("full-cache", "PUT of {evictor} MB that evicts", kvd.full_cache, valkey.full_cache)],
}
