"""A rolling restart behind a load balancer fails no request."""

import threading
from collections import Counter

import pytest

from http1 import Closed, Connection
from node import until

HOSTS = 4
PORT = 8080


def haproxy(folder, addresses):
    servers = "".join(f"  server s{n} {address}:3000 check\n" for n, address in enumerate(addresses))
    (folder / "haproxy.cfg").write_text(
        f"global\n  maxconn 100\nlisten kvd\n  bind :{PORT}\n  mode http\n  balance roundrobin\n"
        "  timeout connect 2s\n  timeout client 30s\n  timeout server 30s\n"
        f"  option redispatch 1\n  option httpchk /readyz\n{servers}")
    return ["haproxy", "-db", "-f", folder / "haproxy.cfg"]


def nginx(folder, addresses, upstream="", location=""):
    paths = "".join(f"{name}_temp_path {folder};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    servers = "".join(f"server {address}:3000;" for address in addresses)
    (folder / "nginx.conf").write_text(f"""daemon off; master_process off; pid {folder}/pid; events {{}}
        http {{ access_log off; {paths} upstream kvd {{ {servers} {upstream} }}
                server {{ listen {PORT}; location / {{ proxy_pass http://kvd; {location} }} }} }}""")
    return ["nginx", "-e", "stderr", "-c", folder / "nginx.conf"]


def nginx_keepalive(folder, addresses):
    return nginx(folder, addresses, "keepalive 16;", 'proxy_http_version 1.1; proxy_set_header Connection "";')


class Clients:
    """Clients that write, count and read through the proxy, and never retry."""

    def __init__(self, host, count=4):
        self.host = host
        self.results = [Counter() for _ in range(count)]
        self._is_over = threading.Event()
        self._threads = [threading.Thread(target=self._run, args=(results,)) for results in self.results]
        for thread in self._threads:
            thread.start()

    def _run(self, results):
        connection = None
        while not self._is_over.wait(0.002):
            n = results.total()
            method, target, body = [("PUT", f"/k{n % 50}", b"v"), ("POST", f"/n{n % 50}?op=incr", b""),
                                    ("GET", "/first", None)][n % 3]
            try:
                connection = connection or self.host.inside(lambda: Connection((self.host.address, PORT)))
                response = connection.call(method, target, body)
                results["ok" if response.status < 300 else f"{method} {response.status} {response.body[:200]}"] += 1
                if response.header("connection") != "close":
                    continue
            except (Closed, OSError) as error:
                results[f"{method} {error!r}"] += 1
            if connection:
                connection.close()
            connection = None
        if connection:
            connection.close()

    def stop(self):
        self._is_over.set()
        for thread in self._threads:
            thread.join(30)


def test_a_connection_to_a_stopping_node_is_served_or_refused(cluster):
    nodes = cluster.start(cluster.network.hosts[:3], "--expect", "3")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    assert nodes[0].call("PUT", "/first", "1").status == 201
    statuses = Counter()
    # An idle connection keeps the node in its grace period.
    with nodes[0].connect():
        nodes[0].process.terminate()
        while True:
            try:
                connection = nodes[0].connect()
            except ConnectionRefusedError:
                break
            with connection:
                statuses[connection.call("POST", f"/n{statuses.total()}?op=incr", b"").status] += 1
    assert nodes[0].wait() == 0
    assert statuses and set(statuses) <= {200, 201}, statuses


@pytest.mark.extended
@pytest.mark.timeout(300)
@pytest.mark.parametrize("proxy", [haproxy, nginx, nginx_keepalive])
def test_a_rolling_restart_fails_no_request(cluster, tmp_path, proxy):
    *hosts, front = cluster.network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    assert nodes[0].call("PUT", "/first?w=all", "1").status == 201

    def is_listening():
        try:
            front.inside(lambda: Connection((front.address, PORT))).close()
        except ConnectionRefusedError:
            return False
        return True

    def until_used(node):
        def reads():
            return sum(member["reads"] for member in node.call("GET", "/v1/usage").json()["nodes"]
                       if member["name"] == cluster.status(node)["node"]["name"])

        before = reads()
        until(lambda: reads() > before + 20, "the proxy uses the node", 60, every=0.2)

    with front.popen(proxy(tmp_path, [host.address for host in hosts])) as process:
        try:
            until(is_listening, "the proxy listens")
            clients = Clients(front)
            cluster.loads.append(clients)
            for host, node in zip(hosts, nodes):
                until_used(node)
                # An idle connection keeps the node in its grace period.
                with node.connect():
                    node.stop()
                [new] = cluster.start([host], "--expect", "3", is_ready=False)
                until(new.is_ready, "the new node is ready", 60)
                until_used(new)
            clients.stop()
        finally:
            process.kill()
    results = sum(clients.results, Counter())
    assert set(results) == {"ok"}, results
