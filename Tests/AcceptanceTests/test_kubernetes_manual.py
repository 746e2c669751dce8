"""The commands of docs/kubernetes.md, in a real Kubernetes and under load.

Each operation prints its failed requests and lost keys. Where this can't run, test_rollouts.py uses an imitation.
"""

import json
import os
import re
import shutil
import subprocess
import urllib.parse

import pytest

import real_kubernetes
from certificates import Authority
from manual import edited, example, examples
from node import BINARY, ROOT, until
from real_kubernetes import Clients, is_ready

pytestmark = pytest.mark.timeout(900)

REPOSITORY = "registry.example.com/kvd"
CHART = "docker/kubernetes/chart"
# The first release with a chart.
OLD_VERSION, OLD_COMMIT = "0.2.0", "2acfdeb"
OLD_CHART = f"old/{CHART}"


def version_of(binary):
    return subprocess.run([binary, "--version"], capture_output=True, text=True, check=True).stdout.strip()


@pytest.fixture
def cluster(tmp_path):
    if refusal := real_kubernetes.refusal():
        pytest.skip(f"this machine runs no real Kubernetes ({refusal})")
    binaries = {version_of(binary): binary for binary in [*os.environ.get("KVD_RELEASED", "").split(), BINARY]}
    assert OLD_VERSION in binaries, f"KVD_RELEASED has no binary of {OLD_VERSION}: run `make acceptance`"
    archive = subprocess.run(["git", "archive", "--prefix=old/", OLD_COMMIT, CHART], cwd=ROOT, stdout=subprocess.PIPE,
                             check=True)
    subprocess.run(["tar", "-x", "-C", tmp_path], input=archive.stdout, check=True)
    images = {f"{REPOSITORY}:{version}": binaries[version] for version in (OLD_VERSION, version_of(BINARY))}
    with real_kubernetes.running(tmp_path, images) as cluster:
        yield cluster


def ask(cluster, path, options=""):
    # The Service routes to pods a moment after they are ready.
    return cluster.run(f"curl -sS --retry 5 --retry-connrefused {options} kvd.kvd.svc.cluster.local:3000{path}")


def status_of(cluster, path, options=""):
    return int(ask(cluster, path, f"-o /dev/null -w '%{{http_code}}' {options}"))


def versions(cluster):
    return [member["version"] for member in json.loads(ask(cluster, "/v1/cluster"))["members"]]


def settings(cluster, name):
    """A variable's value in each pod."""
    return [{one["name"]: one.get("value") for one in pod["spec"]["containers"][0]["env"]}.get(name)
            for pod in cluster.pods()]


def delete_all_pods(cluster):
    old = {pod["metadata"]["uid"] for pod in cluster.pods()}
    cluster.run(example("Volumes"))
    assert not old & {pod["metadata"]["uid"] for pod in cluster.pods()}


def test_a_release_of_the_old_chart_is_upgraded_and_gets_volumes(cluster):
    cluster.run(edited(example("With Helm"), CHART, OLD_CHART))
    clients = Clients(cluster)
    new = version_of(BINARY)
    with clients.during("helm: upgrade from 0.2.0"):
        assert versions(cluster) == [OLD_VERSION] * 3
        cluster.run(example("Upgrading"))
    assert versions(cluster) == [new] * 3
    with clients.during("helm: roll back to 0.2.0, which halts, and upgrade again"):
        cluster.run(edited(examples("Rolling back")[0], " --wait", ""))
        until(lambda: "OUTDATED" in cluster.run("kubectl -n kvd logs kvd-2", check=False), "it is refused", 90, 1)
        assert [is_ready(pod) for pod in cluster.pods()] == [True, True, False]
        cluster.run(example("Upgrading").split("&&")[1])
    assert versions(cluster) == [new] * 3
    for _ in range(3):
        cluster.add_volume()
    with clients.during("helm: add volumes"):
        cluster.run(example("Adding volumes"))
    assert settings(cluster, "KVD_DATA_DIR") == ["/var/lib/kvd"] * 3
    with clients.during("helm: delete all pods, with volumes", is_outage=True):
        delete_all_pods(cluster)


def test_an_upgrade_that_spares_one_pod_is_rolled_back_to_the_old_chart(cluster):
    cluster.run(edited(example("With Helm"), CHART, OLD_CHART))
    clients = Clients(cluster)
    with clients.during("helm: upgrade two of three pods from 0.2.0"):
        cluster.run(edited(example("Upgrading"), "--wait", "--wait --set updateStrategy.rollingUpdate.partition=1"))
    assert sorted(versions(cluster)) == [OLD_VERSION] + [version_of(BINARY)] * 2
    with clients.during("helm: roll those back to 0.2.0"):
        cluster.run(examples("Rolling back")[0])
    assert versions(cluster) == [OLD_VERSION] * 3


def test_a_release_with_volumes_is_scaled_changed_and_rolled_back(cluster):
    for _ in range(5):
        cluster.add_volume()
    cluster.run(edited(example("With Helm"), "--wait", "--wait --set storage=8Gi"))
    clients = Clients(cluster)
    with clients.during("helm: first response after the installation"):
        request, listing = examples("First response")
        assert cluster.run(request).endswith("hello, world")
        assert cluster.run(listing).count(" active") == 3
    for count in (5, 1, 3):
        with clients.during(f"helm: scale to {count}", pods=count):
            cluster.run(edited(examples("Scaling")[0], "replicas=5", f"replicas={count}"))
    (cluster.folder / "large").write_bytes(bytes(1_100_000))
    with clients.during("helm: change settings"):
        cluster.run(examples("Settings")[0])
    assert settings(cluster, "KVD_EVICT") == ["lru"] * 3 and status_of(cluster, "/large", "-T large") == 413
    with clients.during("helm: roll back"):
        cluster.run(examples("Rolling back")[0])
    assert settings(cluster, "KVD_EVICT") == [None] * 3 and status_of(cluster, "/large", "-T large") == 201
    with clients.during("helm: scale to 0 and back, with volumes", is_outage=True):
        for count in (0, 3):
            cluster.run(edited(examples("Scaling")[0], "replicas=5", f"replicas={count}"))
            cluster.until_ready(count)


def test_tokens_are_introduced_and_the_key_is_rotated(cluster):
    cluster.run(example("With Helm"))
    clients = Clients(cluster)
    create, require, change = examples("Tokens")
    cluster.run(create)
    clients.token = (cluster.folder / "tokens").read_text().split()[1]
    with clients.during("helm: require tokens"):
        cluster.run(require)
    assert status_of(cluster, "/key-0") == 401
    assert cluster.run(examples("First response")[1]).count(" active") == 3
    reader = "token-of-a-new-reader"
    cluster.run(f"echo read {reader} >>tokens\n{change}")
    addresses = " ".join(f"{pod['status']['podIP']}:3000/key-0" for pod in cluster.pods())
    until(lambda: cluster.run(f"curl -s -H 'Authorization: Bearer {reader}' {addresses}").count("key-0.") == 3,
          "all nodes accept the new token", 20, 0.5)
    with clients.during("helm: rotate the cluster key"):
        cluster.run(example("Key rotation"))
    secrets = {volume["secret"]["secretName"] for pod in cluster.pods() for volume in pod["spec"]["volumes"]}
    assert secrets == {"kvd-key-2", "kvd-tokens"}


def test_tls_is_introduced_and_the_certificate_is_renewed(cluster):
    authority = Authority(cluster.folder)
    shutil.copy(authority.cert, cluster.folder / "ca.crt")

    def issue(days):
        identity = authority.issue("kvd.kvd.svc", (-1, days))
        shutil.copy(identity.cert, cluster.folder / "tls.crt")
        shutil.copy(identity.key, cluster.folder / "tls.key")
        return identity

    def expiries():
        pages = (cluster.run(f"curl -sS --cacert ca.crt --resolve kvd.kvd.svc:3000:{pod['status']['podIP']} "
                             "https://kvd.kvd.svc:3000/metrics") for pod in cluster.pods())
        metric = re.compile(r'^kvd_tls_certificate_expiry.*"server"} (\S+)', re.MULTILINE)
        return [float(metric.search(page)[1]) for page in pages]

    cluster.run(edited(example("With Helm"), CHART, OLD_CHART))
    clients = Clients(cluster)
    create, permit, require = examples("Kubernetes", page="tls")
    first = issue(days=10)
    cluster.run(create)
    with clients.during("helm: upgrade from 0.2.0 with optional TLS"):
        cluster.run(edited(permit, "--wait", f"--wait --set image.tag={version_of(BINARY)}"))
    clients.tls = authority.context()
    with clients.during("helm: require TLS"):
        cluster.run(require)
    assert status_of(cluster, "/key-0") == 400
    assert cluster.run(examples("First response")[1]).count(" active") == 3
    assert expiries() == [first.expiry] * 3
    pods = [pod["metadata"]["uid"] for pod in cluster.pods()]
    with clients.during("helm: renew the certificate"):
        second = issue(days=20)
        cluster.run(f"{create.strip()} --dry-run=client -o yaml | kubectl replace -f -\n"
                    "kubectl -n kvd annotate pods --all renewed=true")
        until(lambda: expiries() == [second.expiry] * 3, "all pods have the new certificate", 30, 0.5)
    assert [pod["metadata"]["uid"] for pod in cluster.pods()] == pods


def test_a_new_release_starts_from_a_backup_and_is_scraped(cluster):
    cluster.run(example("With Helm"))
    clients = Clients(cluster)
    save, restore = examples("Backups")
    with clients.during("helm: save a snapshot"):
        saved = list(clients.confirmed)
        cluster.run(save)
    cluster.run("helm uninstall kvd -n kvd")
    cluster.until_ready(0)
    shutil.copy(cluster.folder / "backup.kvd", cluster.add_volume())
    cluster.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
                   "metadata": {"name": "backups", "namespace": "kvd"},
                   "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
    cluster.run(restore)
    lost = clients.lost()
    # Later writes are missing, so this is not the old cluster.
    assert lost and not set(lost) & set(saved)

    (cluster.folder / "prometheus.yaml").write_text("global: {scrape_interval: 1s}\n" + example("Monitoring", "yaml"))
    cluster.start("prometheus --config.file prometheus.yaml --storage.tsdb.path tsdb "
                  "--web.listen-address 127.0.0.1:9090")
    query = urllib.parse.quote('count(kvd_info{job="kvd", namespace="kvd", service="kvd"}) == 3')
    until(lambda: '"value"' in cluster.run(f"curl -s 127.0.0.1:9090/api/v1/query?query={query}", check=False),
          "Prometheus scrapes all pods", 60, 1)


def test_an_installed_dependency_keeps_its_names_and_its_key(cluster):
    def release(name, chart, options=""):
        cluster.run(f"""
          rm -rf parent; mkdir -p parent/charts; cp -r {chart} parent/charts/kvd
          echo '{{apiVersion: v2, name: parent, version: 1.0.0, dependencies: [{{name: kvd}}]}}' >parent/Chart.yaml
          helm upgrade --install {name} parent -n kvd --create-namespace --set kvd.replicas=0 {options}""")
        found = cluster.get(f"statefulsets,services,secrets -l app.kubernetes.io/instance={name}")["items"]
        return {(one["kind"], one["metadata"]["name"]): (one["metadata"]["uid"], one.get("data")) for one in found}

    before = release("shop", OLD_CHART)
    assert {("StatefulSet", "shop"), ("Secret", "shop-key")} <= set(before)
    assert release("shop", CHART, "--set kvd.keySecret=shop-key") == before
    assert release("shop", CHART) == before
    assert release("shop", CHART, "--set kvd.keySecret=another") == before
    assert ("StatefulSet", "blog-kvd") in release("blog", CHART)
    cluster.run(f"helm install 123 {CHART} -n kvd --set replicas=0")


@pytest.mark.parametrize("way, kind", [("base", "statefulset"), ("deployment", "deployment")])
def test_a_kustomization_is_scaled_changed_and_rolled_back(cluster, way, kind):
    def run(script):
        return cluster.run(script.replace("statefulset/kvd", f"{kind}/kvd"))

    file = cluster.folder / "kustomization.yaml"
    file.write_text(edited(example("With kustomize", "yaml"), "/base", f"/{way}"))
    run(example("With kustomize"))
    clients = Clients(cluster)
    if kind == "statefulset":
        assert "FOUNDED" in (said := run(example("Troubleshooting"))) or "JOINED" in said
    for count in (5, 3):
        with clients.during(f"{kind}: scale to {count}", pods=count):
            run(edited(examples("Scaling")[1], "replicas 5", f"replicas {count}"))
    with clients.during(f"{kind}: change settings"):
        file.write_text(file.read_text() + example("Settings", "yaml"))
        run(examples("Settings")[1])
    assert settings(cluster, "KVD_EVICT") == ["lru"] * 3
    with clients.during(f"{kind}: roll back"):
        run(examples("Rolling back")[1])
    assert settings(cluster, "KVD_EVICT") == [None] * 3
    if kind == "deployment":
        with clients.during(f"{kind}: delete all pods, no volumes", is_outage=True):
            delete_all_pods(cluster)
    # The manual warns of this loss. It also shows that the clients detect one.
    with clients.during(f"{kind}: scale to 0, no volumes", is_outage=True, loses_data=True):
        run("kubectl -n kvd scale statefulset/kvd --replicas 0; "
            "kubectl -n kvd wait pods --all --for delete --timeout 2m; "
            "kubectl -n kvd scale statefulset/kvd --replicas 3")


def test_pods_get_their_zone_from_a_list_of_machines_or_from_their_label(cluster):
    def zones():
        return [member.get("zone") for member in json.loads(ask(cluster, "/v1/cluster"))["members"]]

    cluster.run(example("With Helm"))
    assert zones() == [None] * 3
    cluster.run("kubectl label nodes --all topology.kubernetes.io/zone=east")
    with Clients(cluster).during("helm: adding zones"):
        cluster.run(example("Zones"))
    assert zones() == ["east"] * 3

    # This Kubernetes is too old to copy the label to the pods.
    cluster.run("helm uninstall kvd -n kvd --wait; kubectl -n kvd wait pods --all --for delete --timeout 2m")
    cluster.run(edited(example("With Helm"), "--wait", r"--wait --set 'podLabels.topology\.kubernetes\.io/zone=west'"))
    assert zones() == ["west"] * 3
