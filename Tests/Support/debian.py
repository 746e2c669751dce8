"""Bare Debian systems in containers without a network. What is changed in them is gone afterwards."""

import itertools
import os
import re
import signal
import subprocess
import tempfile
from pathlib import Path

from node import ROOT, until

RELEASES = {12: "bookworm", 13: "trixie"}
# What is added to Debian's essential packages and apt: systemd for those that are booted, and what kvd depends on.
PACKAGES = "systemd,adduser"
_numbers = itertools.count(1)


def refusal():
    """Why there can be no such containers here; None where there can."""
    if os.geteuid() != 0:
        return "that needs root"
    done = subprocess.run(["unshare", "--mount", "--pid", "--net", "--fork", "true"], capture_output=True, text=True)
    return done.stderr.strip() or None


def folder(release):
    """The folder with this release, made now or by an earlier run."""
    name = RELEASES[release]
    made = ROOT / ".build/debian" / name
    if not made.exists():
        made.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=made.parent) as work:
            done = subprocess.run(
                ["mmdebstrap", "--variant=apt", f"--include={PACKAGES}", "--format=directory",
                 "--dpkgopt=force-unsafe-io", name, f"{work}/root",
                 f"deb http://deb.debian.org/debian {name} main"], capture_output=True, text=True)
            assert done.returncode == 0, done.stderr
            Path(work, "root").rename(made)
    return made


def _nspawn(release, shared, *arguments):
    """The command line of a container that sees the `shared` folders, by their paths in it."""
    binds = [f"--bind-ro={outside}:{inside}" for inside, outside in shared.items()]
    return ["systemd-nspawn", "--quiet", "--directory", str(folder(release)), "--volatile=overlay", "--private-network",
            "--register=no", "--keep-unit", f"--machine=kvd-{os.getpid()}-{next(_numbers)}", *binds, *arguments]


def run(release, script, shared, seconds=60):
    """Runs a script in a system that isn't booted, as in the containers of Docker; returns what it prints."""
    # The time is limited inside: a container outlives the command that started it.
    done = subprocess.run(
        _nspawn(release, shared, "--as-pid2", "--console=pipe", "timeout", str(seconds), "sh", "-euc", script),
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == 0, done.stdout
    return done.stdout


def _new_cgroup():
    """A child of this process's cgroup. Systems that share a cgroup delete those of each other's services."""
    hybrid = Path("/sys/fs/cgroup/unified")
    own, = re.findall(r"^0::/(.*)", Path("/proc/self/cgroup").read_text(), re.MULTILINE)
    group = (hybrid if hybrid.is_dir() else hybrid.parent) / own / f"kvd-{os.getpid()}-{next(_numbers)}"
    group.mkdir()
    return group


class Booted:
    """A system with systemd as its first process. With a `host` of a `namespaces.Network`, it is on that network."""

    def __init__(self, release, shared, host=None):
        network = [f"--network-namespace-path=/run/netns/{host.namespace}"] if host else []
        self._group = group = _new_cgroup()
        self._nspawn = subprocess.Popen(
            _nspawn(release, shared, "--boot", "--console=pipe", *network), stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            env={**os.environ, "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"},
            preexec_fn=lambda: (group / "cgroup.procs").write_text(str(os.getpid())))
        try:
            until(self._is_up, "the system is up", 60, 0.1)
        except BaseException:
            self.stop()
            raise

    def _is_up(self):
        assert self._nspawn.poll() is None, "the container ended"
        return self.run("systemctl is-system-running", check=False).strip() in ("running", "degraded")

    def run(self, script, check=True, seconds=60):
        """Runs a script as root; returns what it prints."""
        done = subprocess.run(
            ["nsenter", "--all", "--target", *self._first(), "sh", "-euc", script], stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=seconds)
        assert not check or done.returncode == 0, f"{script}: {done.stdout}"
        return done.stdout

    def _first(self):
        """The id of its first process, seen from here; nothing if there is none."""
        pid = self._nspawn.pid
        return Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[:1]

    def stop(self):
        """Ends all its processes at once: they end with the first."""
        if self._nspawn.poll() is None:
            for pid in self._first():
                os.kill(int(pid), signal.SIGKILL)
        self._nspawn.wait(20)
        if self._group.exists():
            until(lambda: "populated 0" in (self._group / "cgroup.events").read_text(), "its processes have ended")
            for group, _, _ in os.walk(self._group, topdown=False):
                os.rmdir(group)
