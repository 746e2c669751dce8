"""Following only docs/production.md sets up a secured cluster, and docs/runbook.md recovers it from each situation.

The tests take the commands from these pages, and compare the output with the `text` blocks.
"""

import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from manual import edited, examples
from node import BINARY, ROOT, until
from production import build_package, deployment, shows, step, until_healthy

# The first test on a machine makes the Debian system.
pytestmark = pytest.mark.timeout(300)
STATUS = "kvd ls --once"


def commands(entry):
    return examples(entry, "sh", "runbook")


def output(entry):
    return examples(entry, "text", "runbook")


def confirm(machine, command):
    """Runs a command on a terminal, and answers its question with yes."""
    return machine.run(f"echo y | script --quiet --return --command {shlex.quote(command)} /dev/null")


def value(machine, key):
    return machine.run(f'kvd get "$KVD_NODE/{key}?read=linearizable"', check=False)


def assert_recovered(machines):
    """The cluster is healthy, has the key that the checklist wrote, and accepts synced writes."""
    until_healthy(machines)
    assert [value(machine, "greeting") for machine in machines] == ["hello"] * len(machines)
    machines[-1].run("kvd set recovered yes --sync")


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    return build_package(BINARY, tmp_path_factory.mktemp("package"))


@pytest.fixture
def operator(package, tmp_path):
    with deployment(tmp_path, package) as operator:
        yield operator


@pytest.fixture
def machines(operator):
    return operator.install()


def test_every_entry_with_commands_or_output_has_a_test():
    entries = re.split(r"^## ", (ROOT / "docs/runbook.md").read_text(), flags=re.MULTILINE)[1:]
    tested = set(re.findall(r'\b(?:commands|output)\("(.*?)"\)', Path(__file__).read_text()))
    assert {entry.partition("\n")[0] for entry in entries if "```" in entry} == tested


def test_the_checklist_secures_the_cluster(operator, machines):
    def status(url, token=None, options=""):
        header = f'-H "Authorization: Bearer $(cat {token}.token)"' if token else ""
        curl = "curl -s --cacert ca.crt -o /dev/null -w %{http_code}"
        return operator.at_workstation(f"{curl} {header} {options} {url}")

    for machine in machines:
        url = f"https://{machine.host.address}:3000/greeting"
        assert [status(url), status(url, "read"), status(url.replace("https", "http"), "read")] == ["401", "200", "400"]
        assert [status(url, role, "-X PUT -d hello") for role in ("read", "write")] == ["403", "200"]
        assert shows(machine.run("kvd get metrics"), "kvd_tls_plain_links 0\nkvd_tls_links …")
        log = machine.run("journalctl -u kvd --no-pager")
        assert log.count("type=STARTED") == 1 and "type=ACCESS" not in log, "it never ran without tokens"
        assert machine.run("systemctl is-enabled kvd") == "enabled\n"
    assert "1 key" in operator.at_workstation(step("6. Schedule backups"))


def test_prometheus_scrapes_the_cluster_of_the_checklist(operator, machines):
    shutil.copy(ROOT / "docker/grafana/alerts.yaml", operator.folder)
    (operator.folder / "prometheus.yml").write_text(edited(step("5. Set up alerts", "yaml"), "15s", "1s"))
    operator.workstation.popen(
        ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=metrics",
         "--web.listen-address=127.0.0.1:9090"], cwd=operator.folder, stderr=subprocess.DEVNULL)

    def ask(path):
        return operator.workstation.run(["curl", "-s", f"http://127.0.0.1:9090/api/v1/{path}"]).stdout

    until(lambda: '"3"]' in ask("query?query=sum(kvd_cluster_quorum)"), "all nodes are scraped", 60, 0.2)
    assert "docs/runbook.md#a-node-is-down" in ask("rules")


def test_the_commands_that_only_inspect(machines):
    first, = commands("First steps")
    assert shows(machines[0].run(first), "n3 … active\ntype=STARTED")
    top, = commands("Errors or slow requests")
    machines[0].run('! kvd get "$KVD_NODE/greeting?read=wrong"')
    machines[0].until_prints(top, "400\nLARGEST KEY")


def test_a_node_is_down_returns_is_removed_and_is_replaced(operator, machines):
    n1, n2, n3 = machines
    (start, remove), (warning,) = commands("A node is down"), output("A node is down")
    n3.crash()
    n1.until_prints(STATUS, warning)
    n3.reconnect()
    n3.run(start)
    assert_recovered(machines)

    n3.crash()
    n1.until_prints(STATUS, warning)
    assert "The cluster continues without n3" in confirm(n1, remove)
    n1.run("kvd set pair yes --sync")
    n4 = operator.boot(4)
    n4.install(lambda script: edited(script, "10.0.0.7", n4.host.address))
    assert_recovered([n1, n2, n4])


def test_a_disk_is_lost(machines):
    replace, = commands("A disk is lost")
    n3 = machines[2]
    n3.crash()
    n3.reconnect()
    n3.run("truncate --size 100 /var/lib/kvd/journal-*")
    n3.run(replace)
    assert_recovered(machines)


def test_most_nodes_are_down_and_return_with_the_only_copies(operator, machines):
    n1, n2, n3 = machines
    (start, _), (warning, _) = commands("Most nodes are down"), output("Most nodes are down")
    operator.network.isolate(n1.host)
    n2.until_prints(STATUS, "Out of service: n1")
    n2.run("kvd set late confirmed --sync")
    n2.crash()
    n3.crash()
    operator.network.heal()
    n1.until_prints(STATUS, warning)
    for machine in n2, n3:
        machine.reconnect()
        machine.run(start)
    assert_recovered(machines)
    assert value(n1, "late") == "confirmed"


def test_most_nodes_are_lost_for_good(machines):
    n1, n2, n3 = machines
    (start, recover), (warning, printed) = commands("Most nodes are down"), output("Most nodes are down")
    n1.until_prints("kvd get greeting", "hello")
    n2.crash()
    n3.crash()
    n1.until_prints(STATUS, warning)
    assert shows(said := confirm(n1, recover), printed), said
    n1.run("kvd set alone yes")
    for machine in n2, n3:
        machine.lose_disk()
        machine.reconnect()
        machine.run(start)
    assert_recovered(machines)


def test_all_nodes_crash(machines):
    n1 = machines[0]
    (start, losses, _), (warning, restored, _) = commands("All nodes crashed"), output("All nodes crashed")
    for machine in machines:
        machine.crash()
    for machine in machines:
        machine.reconnect()
        machine.run(start)
        if machine is n1:
            n1.until_prints(STATUS, warning)
    assert_recovered(machines)
    n1.until_prints(losses, restored)


def test_all_nodes_crash_and_two_disks_are_lost(machines):
    n1, n2, n3 = machines
    (start, _, recover), (_, _, printed) = commands("All nodes crashed"), output("All nodes crashed")
    n1.until_prints("kvd inspect /var/lib/kvd/ --json", '"keys":1')
    for machine in machines:
        machine.crash()
    n2.lose_disk()
    n3.lose_disk()
    for machine in machines:
        machine.reconnect()
        machine.run(start)
    n1.until_prints(STATUS, "Newer data may be on")
    assert shows(said := confirm(n1, recover), printed), said
    assert_recovered(machines)


def test_a_disk_is_full(operator):
    volume = "mkdir -p /var/lib/private/kvd; mount -t tmpfs -o size=100m tmpfs /var/lib/private/kvd\n"
    n1, _, n3 = machines = operator.install(edit=lambda script: volume + script)
    (inspect,), (warning,) = commands("A disk is full or slow"), output("A disk is full or slow")
    n3.run("! cat /dev/zero >/var/lib/kvd/old.ignored")
    n1.run("for key in $(seq 10); do head -c 1000000 /dev/urandom | kvd set $key; done")
    n3.until_prints(STATUS, warning)
    assert shows(n3.run(inspect), "100M … /var/lib/private/kvd\nold.ignored")
    n3.run("rm /var/lib/kvd/*.ignored")
    assert_recovered(machines)


def test_memory_is_full(operator):
    machines = operator.install(edit=lambda script: edited(script, "4GiB", "64MiB"))
    (inspect, enlarge), (warning,) = commands("Memory is full"), output("Memory is full")
    write = "head -c 500000 /dev/urandom | kvd set --map pictures"
    machines[0].run(f"for key in $(seq 200); do {write} $key || break; done")
    machines[0].until_prints(f"{write} another || {STATUS}", warning)
    assert shows(machines[0].run(inspect), "pictures … replicated\nLARGEST KEY")
    for machine in machines:
        machine.run(enlarge)
    machines[0].run(f"for key in $(seq 20); do {write} more-$key; done")
    assert_recovered(machines)


def test_all_disks_are_lost(operator, machines):
    n1 = machines[0]
    list_losses, restore = commands("Data was lost")
    operator.at_workstation(step("6. Schedule backups"))
    for machine in machines:
        machine.crash()
        machine.lose_disk()
    for machine in machines:
        machine.reconnect()
        machine.run("systemctl start kvd")
    until_healthy(machines)
    assert value(n1, "greeting") != "hello"
    assert json.loads(n1.run(list_losses))["missing"] == []
    n1.run("cp /workstation/backup-*.kvd backup.kvd")
    n1.run(restore)
    assert_recovered(machines)


def split(operator, machines):
    """Makes n1 a cluster of its own, by giving up nodes that are only cut off. Both sides accept writes."""
    n1, n2, _ = machines
    operator.network.isolate(n1.host)
    n1.until_prints(STATUS, "waiting for n2, n3")
    n1.run("kvd recover --yes; kvd set side minority; kvd set extra kept")
    n2.run("kvd set side majority --sync")


def test_two_clusters(operator, machines):
    n1, n2, _ = machines
    (save, stop, start, restore), (warning,) = commands("Two clusters"), output("Two clusters")
    split(operator, machines)
    operator.network.heal()
    n1.until_prints(STATUS, warning)
    assert not shows(n2.run(STATUS), warning)
    for command in save, stop, start:
        n1.run(command)
    until_healthy(machines)
    n1.run(restore)
    assert_recovered(machines)
    assert (value(n2, "side"), value(n2, "extra")) == ("majority", "kept")


def test_different_histories(operator, machines):
    n1, n2, _ = machines
    (compare, keep), (warning, printed) = commands("Different histories"), output("Different histories")
    split(operator, machines)
    n1.until_prints("kvd set side minority --sync && kvd set extra kept --sync && echo saved", "saved")
    for machine in machines:
        machine.crash()
    operator.network.heal()
    for machine in machines:
        machine.reconnect()
        machine.run("systemctl start kvd")
    until(lambda: any(shows(machine.run(STATUS), warning) for machine in machines), "a node sees the conflict", 60, 0.2)
    n2.until_prints(compare, printed)
    confirm(n2, keep)
    assert_recovered(machines)
    assert value(n1, "side") == "majority"
    assert "3 keys" in n1.run("kvd snapshot other.kvd --from /var/lib/kvd --set-aside ignored")


def test_a_node_does_not_stop_until_a_dead_one_returns(machines):
    n1, n2, n3 = machines
    warning, = output("A node does not stop")
    n3.crash()
    n1.until_prints(STATUS, "Out of service: n3")
    n2.run("systemctl stop --no-block kvd")
    n2.until_prints(STATUS, warning)
    n3.reconnect()
    n3.run("systemctl start kvd")
    n2.until_prints("systemctl is-active kvd", "inactive")
    n2.run("systemctl start kvd")
    assert_recovered(machines)


def test_links_fail(operator, machines):
    n1, n2, n3 = machines
    warning, = output("Links or threads fail")
    for machine in n1, n2:
        operator.network.cut(machine.host, n3.host, only="tcp")
    n1.until_prints(STATUS, warning)
    operator.network.heal()
    assert_recovered(machines)


def test_the_certificate_is_renewed(operator, machines):
    def expiry(machine):
        return re.search(r"^kvd_tls_certificate_expiry\S* (\d+)", machine.run("kvd get metrics"), re.MULTILINE)[1]

    install, = commands("Certificates")
    old = expiry(machines[0])
    issue = "openssl" + step("2. Create the secrets").split("openssl")[2]
    operator.at_workstation(edited(issue, "-days 365", "-days 400"))
    for machine in machines:
        machine.run("cp /workstation/tls.* .")
        machine.run(install)
        until(lambda machine=machine: expiry(machine) > old, "the new certificate is in use", 30, 0.2)
    assert_recovered(machines)
