"""A real Kubernetes of one machine (.ci/kubernetes), and clients that write through a Service while it changes."""

import collections
import ctypes
import functools
import http.client
import itertools
import json
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from threading import Event

from namespaces import CLONE_NEWNET
from node import ROOT, until

LAUNCHER = ROOT / ".ci/kubernetes"


@functools.cache
def refusal():
    """Why it can't run on this machine; None if it can."""
    return subprocess.run([LAUNCHER, "check"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip() or None


@contextmanager
def running(folder, images):
    """A new cluster that has these binaries as images, by name. It also stops if this process is killed."""
    subprocess.run([LAUNCHER, "install"], check=True)
    command = [LAUNCHER, "serve", folder / "state", *(f"{name}={binary}" for name, binary in images.items())]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as launcher:
        pid = launcher.stdout.readline()
        assert pid, "Kubernetes did not start"
        yield RealKubernetes(folder, int(pid))
    assert launcher.returncode == 0, "Kubernetes did not stop"


class RealKubernetes:
    """Runs commands in `folder`, which has a copy of `docker` like the repository's root. kvd's namespace is `kvd`."""

    def __init__(self, folder, pid):
        self.folder = folder
        self._pid = pid
        self._volumes = itertools.count()
        shutil.copytree(ROOT / "docker", folder / "docker")

    def run(self, script, check=True, stdin=""):
        """Runs a script, stops its background jobs, and returns what it printed."""
        script = f"trap 'jobs -p | xargs -r kill 2>/dev/null || true' EXIT\n{script}"
        done = subprocess.run([LAUNCHER, "run", self.folder / "state", "bash", "-euo", "pipefail", "-c", script],
                              cwd=self.folder, input=stdin, capture_output=True, text=True, timeout=330)
        assert not check or done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}{self.report()}"
        return done.stdout

    def start(self, script):
        """Starts a program that runs until the cluster stops."""
        self.run(f"setsid --fork {script} </dev/null >/dev/null 2>&1")

    def get(self, what):
        return json.loads(self.run(f"kubectl -n kvd get {what} -o json"))

    def apply(self, *objects):
        self.run("kubectl apply -f -", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def pods(self):
        return self.get("pods")["items"]

    def until_ready(self, count=3):
        """Waits until there are exactly so many pods, all ready and none stopping."""
        def settled():
            pods = self.pods()
            return len(pods) == count and all(map(is_ready, pods))

        try:
            until(settled, f"{count} pods are ready", 120, 1)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.report()}") from None

    def add_volume(self):
        """Adds a volume of the default class for one claim; returns its folder."""
        name = f"volume-{next(self._volumes)}"
        (self.folder / name).mkdir()
        machine = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        self.apply(
            {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
             "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}},
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
             "spec": {"capacity": {"storage": "8Gi"}, "accessModes": ["ReadWriteOnce"],
                      "storageClassName": "local", "local": {"path": str(self.folder / name)},
                      "nodeAffinity": {"required": {"nodeSelectorTerms": [machine]}}}})
        return self.folder / name

    def threads(self, count):
        """A pool of threads in the cluster's network."""
        def enter():
            with open(f"/proc/{self._pid}/ns/net") as file:
                if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), CLONE_NEWNET):
                    raise OSError(ctypes.get_errno(), "setns")

        return ThreadPoolExecutor(count, initializer=enter)

    def report(self):
        return self.run("""
          kubectl -n kvd get pods -o wide
          kubectl -n kvd get events --field-selector type=Warning | tail -n 15
          for pod in $(kubectl -n kvd get pods -o name); do kubectl -n kvd logs --prefix --tail 20 $pod || true; done
        """, check=False)


def is_ready(pod):
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def value_of(key):
    return key.encode().ljust(200, b".")


class ServiceConnection(http.client.HTTPConnection):
    """HTTPS to a Service's address, which is verified by the Service's name."""

    def __init__(self, address, name, context):
        super().__init__(address, 3000, timeout=15)
        self.name, self.context = name, context

    def connect(self):
        super().connect()
        self.sock = self.context.wrap_socket(self.sock, server_hostname=self.name)


class Clients:
    """Writers of new keys that never retry: two keep their connection, and two open one for each request."""

    WRITERS = 4
    # Seconds between two requests of a writer.
    INTERVAL = 0.05

    def __init__(self, cluster, service="kvd"):
        self.cluster = cluster
        self.service = service
        self.token = None
        # A TLS context, for HTTPS.
        self.tls = None
        # The keys of all confirmed writes so far.
        self.confirmed = []
        self._numbers = itertools.count()

    def _connector(self):
        address = self.cluster.get(f"service {self.service}")["spec"]["clusterIP"]
        if self.tls:
            return lambda: closing(ServiceConnection(address, f"{self.service}.kvd.svc", self.tls))
        return lambda: closing(http.client.HTTPConnection(address, 3000, timeout=15))

    def _call(self, connection, method, key, body=None):
        connection.request(method, f"/{key}", body, {"Authorization": f"Bearer {self.token}"} if self.token else {})
        response = connection.getresponse()
        return response.status, response.read()

    def _write(self, connect, keeps_connection, is_over, failures):
        with connect() as connection:
            while not is_over.wait(self.INTERVAL):
                key = f"key-{next(self._numbers)}"
                try:
                    status, body = self._call(connection, "PUT", key, value_of(key))
                    if status == 201:
                        self.confirmed.append(key)
                    else:
                        failures.append(f"{status} {body[:200].decode()}")
                except (OSError, http.client.HTTPException) as error:
                    failures.append(repr(error))
                    connection.close()
                if not keeps_connection:
                    connection.close()

    def _until_writes_succeed(self):
        wanted = len(self.confirmed) + 50
        until(lambda: len(self.confirmed) >= wanted, "writes succeed", 60)

    def _until_routed(self):
        """kube-proxy learns of ready pods a moment after kubectl does."""
        until(lambda: self.cluster.run(f"curl -s -m 1 {self.service}.kvd.svc.cluster.local:3000/livez", check=False),
              "the service has a pod", 30, 0.2)

    def lost(self):
        """The confirmed keys that are missing or have another value."""
        self._until_routed()
        connect = self._connector()

        def read(keys):
            lost = []
            with connect() as connection:
                for key in keys:
                    status, body = self._call(connection, "GET", key)
                    assert status in (200, 404), f"{key}: {status} {body}\n{self.cluster.report()}"
                    if body != value_of(key):
                        lost.append(key)
            return lost

        with self.cluster.threads(2) as pool:
            return sum(pool.map(read, [self.confirmed[::2], self.confirmed[1::2]]), [])

    @contextmanager
    def during(self, operation, pods=3, is_outage=False, loses_data=False):
        """Writes from before the block until `pods` pods are ready after it, and prints the result. No request may fail
        unless `is_outage`. No key may be lost unless `loses_data`, and then some must be."""
        self._until_routed()
        connect, is_over, failures, before = self._connector(), Event(), [], len(self.confirmed)
        with self.cluster.threads(self.WRITERS) as pool:
            writers = [pool.submit(self._write, connect, number % 2, is_over, failures)
                       for number in range(self.WRITERS)]
            try:
                self._until_writes_succeed()
                began = time.monotonic()
                yield
                self.cluster.until_ready(pods)
                seconds = time.monotonic() - began
                self._until_writes_succeed()
            finally:
                is_over.set()
            for writer in writers:
                writer.result()
        lost = self.lost()
        print(f"\n{operation}: {seconds:.0f} s, {len(failures)} of {len(self.confirmed) - before + len(failures)} "
              f"requests failed, {len(lost)} of {len(self.confirmed)} keys lost", end=" ")
        assert bool(lost) == loses_data, lost[:20]
        assert is_outage or not failures, collections.Counter(failures).most_common(5)
