"""The cluster of docs/production.md, set up with the last release, is upgraded as docs/upgrades.md says."""

import os
import shutil
import subprocess

import pytest

from manual import examples
from node import BINARY
from production import build_package, deployment, shows, until_healthy

pytestmark = pytest.mark.timeout(600)


def test_the_packages_of_a_secured_cluster_are_upgraded(tmp_path):
    releases = os.environ.get("KVD_RELEASED", "").split()
    assert releases, "KVD_RELEASED names no binary: run `make acceptance`"
    old, new = build_package(releases[-1], tmp_path / "old"), build_package(BINARY, tmp_path / "new")
    version = subprocess.run([BINARY, "--version"], capture_output=True, text=True, check=True).stdout.strip()
    (upgrade,), (has_all_copies,) = (examples(heading, page="upgrades") for heading in ("Steps", "What to wait for"))
    with deployment(tmp_path, old) as operator:
        machines = operator.install()
        shutil.copy(new, tmp_path / "upgrade.deb")
        for done, machine in enumerate(machines):
            assert [member["version"] for member in machine.cluster()["members"]].count(version) == done
            machine.run(f"kvd set before-{machine.name} kept --sync")
            machine.run(f"mkdir new; cd new; cp /workstation/upgrade.deb {new.name}\n{upgrade}")
            access = f"export KVD_NODE=https://{machine.host.address}:3000 KVD_CA_FILE=ca.crt KVD_TOKEN_FILE=tokens\n"
            assert operator.at_workstation(access + has_all_copies) == "true\n"
        until_healthy(machines)
        report = machines[0].cluster()
        assert {member["version"] for member in report["members"]} == {version}
        assert shows(machines[0].run("kvd keys"), "before-n1\nbefore-n2\nbefore-n3\ngreeting")
