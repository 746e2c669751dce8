"""The part of Kubernetes that nodes and their clients notice, played by a test: pods are hosts of a
`namespaces.Network` with real nodes, and all that happens to them follows from the manifests.

What is imitated (kubernetes.io/docs: concepts/workloads/pods/pod-lifecycle, services-networking/dns-pod-service):

- A headless service names pods that are ready, or all if it publishes addresses that aren't.
- Proxies hear late that a pod came or goes: the pod gets SIGTERM at once, and new connections until then.
- Containers have limits of memory, no io_uring, and the environment of the manifest.
- Each new pod has another address.
"""

import base64
import itertools
import operator
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from confine import forbid_io_uring
from http1 import Closed, Connection
from load import Load, lacking
from names import NameServer
from node import BINARY, ROOT, Node, lasts, until

MANIFESTS = ROOT / "docker/kubernetes"
# What a container has beside a network: its control group, no file system to write to, no rights. `ip netns exec` has
# made a namespace of mounts, in which it has hidden control groups.
CONTAINER = """#!/bin/sh -e
if [ -d /sys/fs/cgroup ]; then
  if grep -q memory: /proc/self/cgroup; then
    mount -t tmpfs none /sys/fs/cgroup
    mkdir /sys/fs/cgroup/memory
    mount -t cgroup -o memory none /sys/fs/cgroup/memory
  else
    mount -t cgroup2 none /sys/fs/cgroup
  fi
fi
mount -o remount,bind,ro /
exec setpriv --reuid {user} --regid {group} --clear-groups --no-new-privs --inh-caps -all --bounding-set -all \\
  {program} "$@"
"""
NAMESPACE = "shop"
DOMAIN = f"{NAMESPACE}.svc.cluster.local"


def kustomize(folder):
    """The objects of a kustomization, as `kubectl apply -k` sends them."""
    done = subprocess.run([Path(sys.executable).with_name("kubectl"), "kustomize", MANIFESTS / folder],
                          capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return list(yaml.safe_load_all(done.stdout))


def find(objects, kind, name="kvd"):
    """The one object of this kind and name."""
    found, = [one for one in objects if (one["kind"], one["metadata"]["name"]) == (kind, name)]
    return found


def bytes_of(quantity):
    """A quantity of memory, as "2Gi"."""
    return int(quantity[:-2]) << {"Ki": 10, "Mi": 20, "Gi": 30}[quantity[-2:]]


class ControlGroups:
    """Groups that limit memory, as a container's. Raises OSError where the machine permits none."""

    _numbers = itertools.count(1)

    def __init__(self):
        version1 = Path("/sys/fs/cgroup/memory")
        self._is_old = version1.is_dir()
        self._parent = version1 if self._is_old else Path("/sys/fs/cgroup")
        self._made = []

    def make(self, limit):
        group = self._parent / f"kvd-test-{os.getpid()}-{next(self._numbers)}"
        group.mkdir()
        self._made.append(group)
        (group / ("memory.limit_in_bytes" if self._is_old else "memory.max")).write_text(str(limit))
        return group

    def close(self):
        for group in self._made:
            until(lambda group=group: not (group / "cgroup.procs").read_text(), "nobody is in the group")
            group.rmdir()


class Pod:
    """A node, and what the kubelet knows of it."""

    def __init__(self, name, host):
        self.name = name
        self.host = host
        self.node = None
        self.is_ready = False
        self.is_terminating = False
        self.next_probe = 0
        self.failures = 0


class Kubernetes:
    """Runs the pods of a StatefulSet or a Deployment on all hosts but the last two: those have the name server, and the
    clients.

    `proxy_lag` is how late proxies hear of changes, in seconds.
    """

    def __init__(self, network, objects, proxy_lag=2.0, groups=None):
        *hosts, self.server, self.client = network.hosts
        self.objects = objects
        self.proxy_lag = proxy_lag
        self.groups = groups
        self.workload, = [one for one in objects if one["kind"] in ("StatefulSet", "Deployment")]
        self.spec = self.workload["spec"]["template"]["spec"]
        self.container, = self.spec["containers"]
        self.pods = []
        # Whoever sends requests to the service for a while (see `load`).
        self.loads = []
        self.ended = []
        self._free = hosts
        self._numbers = itertools.count()
        self._proxied = []
        self._late = []
        self._is_over = False
        self._folder = tempfile.TemporaryDirectory(prefix="kvd-kubernetes-")
        self._secret = Path(self._folder.name, "key")
        self._secret.write_text(base64.b64encode(os.urandom(32)).decode())
        user = self.spec["securityContext"]
        program = shutil.copy(BINARY, self._folder.name)
        self._binary = Path(self._folder.name, "container")
        self._binary.write_text(CONTAINER.format(user=user["runAsUser"], group=user["runAsGroup"], program=program))
        for path in (self._folder.name, self._binary):
            os.chmod(path, 0o755)
        for host in hosts:
            # Beacons don't get from machine to machine there.
            done = host.run(["nft", "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; }; "
                             "add rule ip deaf in udp dport 3099 drop"])
            assert done.returncode == 0, done.stderr
        self._names = NameServer(self.server, hosts)
        for host in hosts:
            Path("/etc/netns", host.namespace, "resolv.conf").write_text(
                f"nameserver {self.server.address}\nsearch {DOMAIN} svc.cluster.local cluster.local\noptions ndots:5\n")
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def close(self):
        for load in self.loads:
            load.stop()
        self._is_over = True
        self._thread.join(20)
        started = [pod.node for pod in [*self.pods, *self.ended] if pod.node]
        for node in started:
            node.process.kill()
        for node in started:
            node.process.wait(20)
            node.folder.cleanup()
        self._names.__exit__()
        self._folder.cleanup()

    # Services

    @property
    def nodes(self):
        """Where the service leads now, as a `load.Load` wants it: each connection goes to any of these."""
        return {pod.name: SimpleNamespace(address=pod.node.address, host=pod.host) for pod in list(self._proxied)}

    def _run(self):
        """Kubelets, controllers and proxies."""
        while not self._is_over:
            now = time.monotonic()
            for pod in list(self.pods):
                if pod.node and now >= pod.next_probe:
                    self._probe(pod, now)
            ready = [pod for pod in list(self.pods) if pod.is_ready and not pod.is_terminating]
            if ready != (self._late[-1][1] if self._late else self._proxied):
                self._late.append((now + self.proxy_lag, ready))
            while self._late and now >= self._late[0][0]:
                self._proxied = self._late.pop(0)[1]
            for service in self.objects:
                if service["kind"] == "Service" and service["spec"].get("clusterIP") == "None":
                    shows_all = service["spec"].get("publishNotReadyAddresses", False)
                    self._names.names[f"{service['metadata']['name']}.{DOMAIN}"] = [
                        pod.host.address for pod in list(self.pods) if shows_all or pod in ready]
            lasts(0.02)

    def _probe(self, pod, now):
        """The readiness probe: as often as the manifest says, and failed as often as it says."""
        probe = self.container["readinessProbe"]
        pod.next_probe = now + probe["periodSeconds"]
        try:
            with pod.node.connect(timeout=probe["timeoutSeconds"]) as connection:
                is_well = connection.call("GET", probe["httpGet"]["path"]).status == 200
        except (Closed, OSError):
            is_well = False
        pod.failures = 0 if is_well else pod.failures + 1
        if is_well or pod.failures >= probe["failureThreshold"]:
            pod.is_ready = is_well

    # Pods

    def _environment(self):
        """The container's variables, with those that Kubernetes adds."""
        values = {"KUBERNETES_SERVICE_HOST": "10.96.0.1"}
        mounts = {mount["mountPath"]: str(self._secret.parent) for mount in self.container["volumeMounts"]}
        for variable in self.container["env"]:
            if "valueFrom" in variable:
                fields = {"metadata.namespace": NAMESPACE, "metadata.labels['topology.kubernetes.io/zone']": ""}
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                value = variable["value"]
                for name, other in values.items():
                    value = value.replace(f"$({name})", other)
                for path, folder in mounts.items():
                    value = value.replace(path, folder)
            values[variable["name"]] = value
        return values

    def _start(self, name):
        pod = Pod(name, self._free.pop(0))
        # It has an address before its node runs.
        self.pods.append(pod)
        group = self.groups and self.groups.make(bytes_of(self.container["resources"]["limits"]["memory"]))

        def confine():
            if group:
                (group / "cgroup.procs").write_text(str(os.getpid()))
            forbid_io_uring()

        pod.node = Node("--name", name, host=pod.host, memory=None, environment=self._environment(), confine=confine,
                        is_ready=False, binary=self._binary)
        return pod

    def _end(self, pod):
        """Tells a pod to end, and waits until it has: for as long as the manifest gives it."""
        pod.is_terminating = True
        pod.node.send_signal(15)
        code = pod.node.wait(self.spec["terminationGracePeriodSeconds"])
        self.pods.remove(pod)
        self.ended.append(pod)
        self._free.append(pod.host)
        assert code == 0, f"{pod.name} ended with {code}\n" + "\n".join(pod.node.lines[-20:])

    def until_ready(self, seconds=40):
        try:
            until(lambda: all(pod.is_ready for pod in self.pods), "all pods are ready", seconds)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.report()}") from None

    def cluster(self):
        """The id of the one cluster that all pods are in."""
        views = [pod.node.call("GET", "/v1/cluster").json() for pod in self.pods]
        ids = {view["cluster"]["id"] for view in views}
        assert len(ids) == 1 and {len(view["members"]) for view in views} == {len(views)}, views
        return ids.pop()

    def report(self):
        return "\n".join(line for pod in [*self.ended, *self.pods] if pod.node
                         for line in [f"--- {pod.name} {pod.host}", *pod.node.lines[-15:]])

    def scale(self, count, seconds=40):
        """`kubectl scale`, and `kubectl rollout status`: pods come, or go, all at once."""
        if self.workload["kind"] == "StatefulSet":
            assert self.workload["spec"]["podManagementPolicy"] == "Parallel"
            names = [f"kvd-{number}" for number in range(count)]
        else:
            names = [pod.name for pod in self.pods[:count]]
            names += [f"kvd-{next(self._numbers):03x}" for _ in range(count - len(names))]
        there = {pod.name: pod for pod in self.pods}
        with ThreadPoolExecutor(10) as pool:
            jobs = [pool.submit(self._start, name) for name in names if name not in there]
            jobs += [pool.submit(self._end, pod) for name, pod in there.items() if name not in names]
            for job in jobs:
                job.result()
        self.until_ready(seconds)
        self.cluster()

    def update(self):
        """`kubectl rollout restart`, and `kubectl rollout status`: each pod is replaced as the manifest says."""
        old = list(self.pods)
        if self.workload["kind"] == "StatefulSet":
            for pod in reversed(sorted(old, key=lambda pod: pod.name)):
                self._end(pod)
                self._start(pod.name)
                self.until_ready()
            return
        assert self.workload["spec"]["strategy"]["rollingUpdate"] == {"maxSurge": 1, "maxUnavailable": 0}
        with ThreadPoolExecutor(10) as pool:
            jobs = []
            for pod in random.Random(1).sample(old, len(old)):
                new = self._start(f"kvd-{next(self._numbers):03x}")
                until(lambda new=new: new.is_ready, f"{new.name} is ready", 40)
                # Nobody waits until it is gone.
                jobs.append(pool.submit(self._end, pod))
            for job in jobs:
                job.result()


class Visitors:
    """Clients of a service that open a connection for each request, as curl does, and never try again."""

    def __init__(self, kubernetes, rate=50, clients=4):
        self.kubernetes = kubernetes
        self.interval = clients / rate
        # By key, the number that the last acknowledged write has.
        self.acknowledged = {}
        self.failures = []
        self.count = 0
        self._is_over = False
        # Each thread is in the host for good, so that what it connects is, too.
        self._threads = [threading.Thread(target=kubernetes.client.inside, args=[partial(self._run, number)])
                         for number in range(clients)]
        kubernetes.loads.append(self)

    def start(self):
        for thread in self._threads:
            thread.start()
        return self

    def stop(self):
        self._is_over = True
        for thread in self._threads:
            thread.join(30)

    def _run(self, client):
        chance = random.Random(client)
        number = 0
        while not self._is_over:
            number += 1
            self.count += 1
            name, pod = chance.choice(list(self.kubernetes.nodes.items()))
            key = f"visitor-{client}-{number % 50}"
            try:
                with Connection(pod.address, timeout=10) as connection:
                    answer = connection.call("PUT", f"/{key}", str(number).encode())
                if answer.status in (200, 201):
                    self.acknowledged[key] = number
                else:
                    self.failures.append(f"{name} {answer.status} {answer.body[:200]}")
            except (Closed, OSError) as error:
                self.failures.append(f"{name} {error!r}")
                self.acknowledged.pop(key, None)
            lasts(self.interval)

    def lost(self, nodes):
        """Keys of which a node doesn't have the last acknowledged write."""
        return lacking(self.acknowledged, nodes, operator.eq)


@contextmanager
def containers(network):
    """A function that starts a cluster as manifests describe it, and has the network for itself: see `Kubernetes`."""
    made = []

    def start(objects, **options):
        groups = ControlGroups()
        made.append(groups)
        try:
            groups.make(1 << 30)
        except OSError as error:
            pytest.skip(f"this machine permits no control groups: {error}")
        made.append(Kubernetes(network, objects, groups=groups, **options))
        return made[-1]

    try:
        yield start
    finally:
        for one in reversed(made):
            one.close()


@contextmanager
def unnoticed(kubernetes, kept=300):
    """What happens within is noticed by no client: no request fails or is refused, nothing is lost, and all pods are in
    the cluster in which they were before."""
    cluster = kubernetes.cluster()
    for number in range(kept):
        pod = kubernetes.pods[number % len(kubernetes.pods)]
        assert pod.node.call("PUT", f"/kept-{number}", str(number)).status == 201
    until(lambda: len(kubernetes.nodes) == len(kubernetes.pods), "the service has all pods")
    load = Load(kubernetes, kubernetes.client, rate=100).start()
    visitors = Visitors(kubernetes).start()
    yield
    load.stop()
    visitors.stop()
    print(f"{load.summary()}; {len(visitors.failures)} of {visitors.count} visitors failed")
    assert not visitors.failures, "\n".join(visitors.failures[:20]) + "\n" + kubernetes.report()
    assert load.failures == [] and not load.retries, (load.failures[:20], load.retries)
    assert kubernetes.cluster() == cluster
    nodes = [pod.node for pod in kubernetes.pods]
    assert load.lost(nodes) == [] and visitors.lost(nodes) == []
    assert [number for node in nodes for number in range(kept)
            if node.call("GET", f"/kept-{number}").body != str(number).encode()] == []
