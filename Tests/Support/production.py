"""The cluster of docs/production.md: Debian systems on a private network, set up by the commands of that page."""

import json
import os
import re
import shlex
import shutil
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

import debian
from manual import examples
from namespaces import Network, require_network
from node import BINARY, ROOT, until

# What the page tells the operator to copy to each machine, beside the package.
COPIED = ("cluster.key", "tokens", "ca.crt", "tls.crt", "tls.key")


def step(heading, language="sh"):
    block, = examples(heading, language, page="production")
    return block


def shows(printed, expected):
    """Whether each expected line is part of some printed line. `…` stands for anything within a line."""
    return all(re.search(".*".join(map(re.escape, line.split("…"))), printed) for line in expected.splitlines())


def build_package(binary, folder):
    """Returns the Debian package of a binary. Skips the test if this machine cannot boot systems to install it in."""
    require_network()
    if refusal := debian.refusal():
        pytest.skip(f"this machine runs no other Debian ({refusal})")
    subprocess.run([ROOT / ".ci/install", "deb"], check=True)
    # Compressing the symbols would take most of the time.
    folder.mkdir(exist_ok=True)
    subprocess.run(["strip", "-o", folder / "kvd", binary], check=True)
    subprocess.run([ROOT / ".ci/deb", folder], env={**os.environ, "KVD_BINARY": str(folder / "kvd")}, check=True)
    package, = folder.glob("kvd_*.deb")
    return package


class Machine:
    """A booted system. It sees the operator's workstation at /workstation."""

    def __init__(self, name, host, workstation):
        self.name, self.host = name, host
        self.system = debian.Booted(12, {"/workstation": workstation}, host)

    def run(self, script, check=True):
        """Runs a script in a new login shell of root; returns what it prints."""
        # The time is limited inside: a process that outlives nsenter keeps the system from stopping.
        shell = "cd /root; timeout 100 env -i HOME=/root bash -lec"
        return self.system.run(f"{shell} {shlex.quote(script)}", check, seconds=120)

    def install(self, edit=lambda script: script):
        self.run(f"hostname {self.name}; cd /workstation; cp {' '.join(COPIED)} kvd_*.deb /root")
        self.run(edit(step("3. Install the nodes")))

    def crash(self):
        """The process dies and the machine falls silent, as in a power failure."""
        self.host.network.unplug(self.host)
        self.run("systemctl kill --kill-whom=main --signal=KILL kvd; systemctl stop kvd")

    def lose_disk(self):
        self.run("rm /var/lib/kvd/*")

    def reconnect(self):
        self.host.network.plug(self.host)

    def is_ready(self):
        return self.run("kvd get readyz", check=False).strip() == "ok"

    def cluster(self):
        return json.loads(self.run("kvd get v1/cluster"))

    def until_prints(self, script, expected, seconds=60):
        printed = []

        def matches():
            printed[:] = [self.run(script, check=False)]
            return shows(printed[0], expected)

        try:
            until(matches, f"{self.name} prints\n{expected}", seconds, 0.2)
        except AssertionError as error:
            raise AssertionError(f"{error}\nbut {script} prints\n{printed[0]}") from None


class Deployment:
    """The operator's workstation with the secrets, and the machines that were booted."""

    def __init__(self, network, folder, package, stack):
        self.network, self.folder, self._stack = network, folder, stack
        self.workstation = network.hosts[0]
        shutil.copy(package, folder)
        self.at_workstation(step("2. Create the secrets"))

    def at_workstation(self, script):
        done = self.workstation.run(
            ["bash", "-ec", f'kvd() {{ {shlex.quote(str(BINARY))} "$@"; }}; cd {self.folder}\n{script}'], 60)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def boot(self, number):
        """The machine n1 at 10.0.0.5, n2 at 10.0.0.6 and so on."""
        machine = Machine(f"n{number}", self.network.hosts[3 + number], self.folder)
        self._stack.callback(machine.system.stop)
        return machine

    def install(self, **options):
        """Follows the page up to its check of the cluster; returns the three machines."""
        machines = [self.boot(number) for number in (1, 2, 3)]
        for machine in machines:
            machine.install(**options)
        printed = machines[0].run(step("4. Check the cluster"))
        assert shows(printed, step("4. Check the cluster", "text")), printed
        until_healthy(machines)
        return machines


@contextmanager
def deployment(folder, package):
    with Network(8, subnet="10.0.0") as network, ExitStack() as stack:
        yield Deployment(network, folder, package, stack)


def until_healthy(machines):
    """Until exactly these machines are the active members of one cluster, ready and without warnings."""
    expected = sorted((machine.name, "active") for machine in machines)
    for machine in machines:
        until(machine.is_ready, f"{machine.name} is ready", 60, 0.2)

        def is_healthy(machine=machine):
            report = machine.cluster()
            return sorted((each["name"], each["state"]) for each in report["members"]) == expected \
                and not report["warnings"]

        try:
            until(is_healthy, f"{machine.name} reports a healthy cluster", 60, 0.2)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{machine.run('kvd ls --once')}") from None
