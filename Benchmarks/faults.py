"""Three nodes with default options serve `kvd bench` through each kind of fault: `make faults`. See README.md."""

import argparse
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress

from bench_runs import Second, start_bench
from cluster import Cluster
from http1 import Closed
from namespaces import Host, Network, NotPermitted, refusal
from node import BINARY, Node, lasts, until
from partial_faults import FAULTS, LARGE_VALUE_BYTES, Roles, isolated_leader, lossy_follower, slow_follower, slow_links
from writers import Writers, probe

Fault = Callable[[Roles], AbstractContextManager[list[Node]]]

RETURN_SECONDS = 60
COLUMNS = ("fault", "ready nodes", "seconds with errors", "failed requests", "slowest, s", "writes lost", "return, s")
WIDTHS = (33, 11, 19, 15, 10, 11, 9)


@contextmanager
def killed_leader(roles: Roles) -> Iterator[list[Node]]:
    roles.leader.process.kill()
    roles.leader.wait()
    yield [roles.leader]


@contextmanager
def isolated_and_killed_leader(roles: Roles) -> Iterator[list[Node]]:
    """The kill at the end destroys the writes that only the leader has."""
    with isolated_leader(roles) as suspects:
        yield suspects
        roles.leader.process.kill()
        roles.leader.wait()


@contextmanager
def large_value_on_slow_links(roles: Roles) -> Iterator[list[Node]]:
    def put() -> int | None:
        owner = roles.leader.call("GET", "/v1/ring?key=large").json()["owner"]
        node, = (node for node in roles if node.call("GET", "/").json()["node"]["name"] == owner)
        with suppress(Closed, OSError), node.connect(timeout=40) as connection:
            return connection.call("PUT", "/large?timeout=30s", os.urandom(LARGE_VALUE_BYTES)).status
        return None

    with ThreadPoolExecutor(1) as pool, slow_links(roles) as suspects:
        status = pool.submit(put)
        yield suspects
        if not status.done() or status.result() != 201:
            print("The large value was not written while the links were slow.", file=sys.stderr)


CASES: dict[str, Fault] = {
    "kill-9-of-leader": killed_leader,
    **FAULTS,
    "packet-loss-at-follower": lossy_follower,
    "slow-link-at-follower": slow_follower,
    "large-value-on-slow-links": large_value_on_slow_links,
    "isolated-leader": isolated_and_killed_leader,
}


def run_benches(client: Host, roles: Roles, seconds: int) -> dict[Node, list[subprocess.Popen[str]]]:
    """Starts a run through each node every second, whether or not the earlier ones have finished."""
    runs: dict[Node, list[subprocess.Popen[str]]] = {node: [] for node in roles}
    began = time.monotonic()
    for second in range(1, seconds + 1):
        for node in roles:
            runs[node].append(start_bench(client, node, second))
        lasts(max(0, began + second - time.monotonic()))
    return runs


def start_nodes(cluster: Cluster, hosts: list[Host]) -> list[Node]:
    return cluster.start(hosts, "--expect", "3", memory=None, is_ready=False)


def wait_for_all_nodes(cluster: Cluster) -> float | None:
    """Seconds until all nodes are ready and have their partitions; None if that doesn't happen."""
    began, nodes = time.monotonic(), list(cluster.nodes.values())
    with suppress(AssertionError, Closed, OSError):
        until(lambda: cluster.is_balanced(nodes) and all(node.is_ready() for node in nodes), "all nodes serve",
              RETURN_SECONDS, every=0.2)
        return time.monotonic() - began
    return None


def measure(cluster: Cluster, fault: Fault, seconds: int) -> tuple[list[str], bool]:
    """The cells of a row, and whether the cluster recovered with all acknowledged writes."""
    *hosts, client = cluster.network.hosts
    nodes = start_nodes(cluster, hosts)
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    roles = Roles.of(nodes, cluster.goose(nodes))
    with Writers(client, nodes) as writers:
        if any(Second.of(runs[0]).failed for runs in run_benches(client, roles, 1).values()):
            raise RuntimeError("requests fail before the fault")
        with fault(roles):
            runs = run_benches(client, roles, seconds)
            ready = [node for node in nodes if 200 in probe(client, node, "/readyz")]
            # The fault continues until these have their responses, or their last requests would be saved by its end.
            results = [[Second.of(run) for run in runs[node]] for node in ready]
    for host in hosts:
        if cluster.nodes[host].process.poll() is not None:
            start_nodes(cluster, [host])
    returned = wait_for_all_nodes(cluster)
    try:
        lost = str(len(writers.lost(roles.other)))
    except AssertionError:
        lost = "?"
    flat = [second for of_node in results for second in of_node]
    with_errors = sum(any(second.failed for second in at_once) for at_once in zip(*results)) if ready else seconds
    return [
        str(len(ready)), f"{with_errors} of {seconds}",
        f"{sum(second.failed for second in flat)} of {sum(second.requests for second in flat)}",
        f"{max((second.slowest for second in flat), default=0):.1f}", f"{lost} of {len(writers.acknowledged())}",
        "never" if returned is None else f"{returned:.1f}",
    ], lost == "0" and returned is not None


def print_row(name: str, *cells: str) -> None:
    print("|", " | ".join([name.ljust(WIDTHS[0]), *map(str.rjust, cells, WIDTHS[1:])]), "|", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="make faults", description="Runs kvd bench through each kind of fault.")
    parser.add_argument("faults", nargs="*", metavar="FAULT", help=f"by default all: {', '.join(CASES)}")
    parser.add_argument("--seconds", type=int, default=12, help="how long each fault is measured (default: 12)")
    options = parser.parse_args()
    if unknown := [name for name in options.faults if name not in CASES]:
        parser.error(f"unknown fault: {', '.join(unknown)}")
    if options.seconds < 1:
        parser.error("--seconds must be at least 1")
    if not BINARY.is_file():
        parser.error(f"{BINARY} does not exist")
    if reason := refusal():
        sys.exit(f"make faults needs network namespaces: {reason}")
    # Nodes would take it for a setting.
    os.environ.pop("KVD_BINARY", None)
    # Unwinds, so that nodes and namespaces are removed.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    print_row(*COLUMNS)
    print_row(*("-" * width for width in WIDTHS))
    status = 0
    for name in options.faults or CASES:
        with Network(4) as network:
            cluster = Cluster(network, "auto", cores=2)
            # At this load the second thread would sleep, and stopping it would have no effect.
            os.environ["KVD_THREADS"] = "all" if name.startswith("stuck-core-1") else "auto"
            try:
                cells, has_recovered = measure(cluster, CASES[name], options.seconds)
                print_row(name, *cells)
                status |= not has_recovered
            except NotPermitted as error:
                print(f"Skipped {name}: {error}", file=sys.stderr)
            finally:
                cluster.stop()
    return status


if __name__ == "__main__":
    sys.exit(main())
