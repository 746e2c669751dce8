"""The manifests of docker/kubernetes, without a cluster: are they valid, and do their parts fit together?"""

import os

import kubernetes_validate
import pytest
import yaml
from helm_python import HelmError
from helm_python.chart import Chart, lint

from kubernetes import MANIFESTS, find, kustomize
from manual import edited, example
from node import ROOT, run_kvd

CHART = MANIFESTS / "chart"
# The oldest that docs/kubernetes.md names, and the newest that is known.
VERSIONS = ["1.27", kubernetes_validate.latest_version()]


def render(values=None, name="kvd"):
    """The objects of a release, as Helm sends them."""
    with Chart.load(CHART) as chart:
        files = chart.render(values or {}, name=name, namespace="shop")
    return [one for file, text in files.items() if file.endswith(".yaml") for one in yaml.safe_load_all(text) if one]


WAYS = {"base": lambda: kustomize("base"), "deployment": lambda: kustomize("deployment"), "chart": render,
        "persistent": lambda: kustomize("persistent"),
        "with storage": lambda: render({"storage": "8Gi", "storageClass": "fast"}),
        "another release": lambda: render({"keySecret": "mine", "env": {"KVD_REPLICAS": "5"}}, "blue")}


@pytest.fixture(scope="module", params=WAYS)
def objects(request):
    return WAYS[request.param]()


@pytest.mark.parametrize("version", VERSIONS)
def test_every_object_is_valid(objects, version):
    for one in objects:
        kubernetes_validate.validate(one, version, strict=True)


def selectors(value):
    """All selectors within an object: what has `matchLabels`, and a service's."""
    if isinstance(value, dict):
        if "matchLabels" in value:
            yield value["matchLabels"]
        for one in value.values():
            yield from selectors(one)
    elif isinstance(value, list):
        for one in value:
            yield from selectors(one)


def test_every_selector_means_the_pods(objects):
    workload, = [one for one in objects if one["kind"] in ("StatefulSet", "Deployment")]
    labels = workload["spec"]["template"]["metadata"]["labels"]
    assert len(labels) == 2
    for one in objects:
        found = [one["spec"]["selector"]] if one["kind"] == "Service" else list(selectors(one))
        assert all(selector == labels for selector in found), one
        # Without one, a budget is for no pod and a policy for all of the namespace.
        assert found or one["kind"] == "Secret", one


def test_every_name_that_is_referred_to_exists(objects):
    names = {(one["kind"], one["metadata"]["name"]) for one in objects}
    workload, = [one for one in objects if one["kind"] in ("StatefulSet", "Deployment")]
    spec = workload["spec"]["template"]["spec"]
    container, = spec["containers"]
    values = {one["name"]: one.get("value") for one in container["env"]}
    assert ("Service", values["KVD_JOIN"]) in names
    assert workload["spec"].get("serviceName", values["KVD_JOIN"]) == values["KVD_JOIN"]
    secret = spec["volumes"][0]["secret"]["secretName"]
    assert ("Secret", secret) in names or secret in ("kvd-key", "mine")


def test_pods_have_no_rights_and_are_judged_by_themselves(objects):
    workload, = [one for one in objects if one["kind"] in ("StatefulSet", "Deployment")]
    spec = workload["spec"]["template"]["spec"]
    container, = spec["containers"]
    # The "restricted" level of Kubernetes' Pod Security Standards.
    assert spec["securityContext"]["runAsNonRoot"]
    assert spec["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
    # What others do must not end a node: it would lose its data.
    paths = [container[f"{name}Probe"]["httpGet"]["path"] for name in ("startup", "liveness", "readiness")]
    assert paths == ["/livez", "/livez", "/readyz"]


def as_kustomized(release):
    """The objects without what only the chart has: Helm's labels, and the pull policy of the placeholder image."""
    for one in release:
        for label in ("helm.sh/chart", "app.kubernetes.io/managed-by", "app.kubernetes.io/version"):
            del one["metadata"]["labels"][label]
    del find(release, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"]
    return release


def overlay(folder, text):
    """The objects of a kustomization whose paths start at the repository's root."""
    kustomization = yaml.safe_load(text)
    for field in ("resources", "components"):
        kustomization[field] = [os.path.relpath(ROOT / path, folder) for path in kustomization[field]]
    (folder / "kustomization.yaml").write_text(yaml.dump(kustomization))
    return kustomize(folder)


def test_the_chart_and_the_kustomization_describe_the_same(tmp_path):
    release = as_kustomized(render({"serviceMonitor": {"enabled": True}}))
    assert find(release, "Secret", "kvd-key")["data"]["key"]
    others = [one for one in release if one["kind"] != "Secret"]
    base = overlay(tmp_path, "{resources: [docker/kubernetes/base], components: [docker/kubernetes/monitoring]}")
    assert len(others) == len(base)
    for one in others:
        assert one == find(base, one["kind"], one["metadata"]["name"])


def test_both_give_each_pod_the_same_volume():
    workload = find(as_kustomized(render({"storage": "8Gi"})), "StatefulSet")
    assert workload == find(kustomize("persistent"), "StatefulSet")
    container, = workload["spec"]["template"]["spec"]["containers"]
    claim, = workload["spec"]["volumeClaimTemplates"]
    directory, = [one["value"] for one in container["env"] if one["name"] == "KVD_DATA_DIR"]
    assert {"name": claim["metadata"]["name"], "mountPath": directory} in container["volumeMounts"]


@pytest.mark.parametrize("way, kind", [("base", "StatefulSet"), ("deployment", "Deployment")])
def test_the_examples_of_the_manual_fit_the_manifests(tmp_path, way, kind):
    text = edited(example("With kustomize", "yaml"), "/base", f"/{way}") + example("Settings", "yaml")
    workload = find(overlay(tmp_path, text), kind)
    container, = workload["spec"]["template"]["spec"]["containers"]
    assert container["image"] == "registry.example.com/kvd:0.5.0"
    assert container["env"][-1] == {"name": "KVD_EVICT", "value": "lru"}
    assert container["resources"]["requests"]["cpu"] == "100m"
    assert workload["metadata"]["namespace"] == "kvd"


def test_the_image_is_that_of_this_version():
    version = run_kvd("--version").stdout.split()[-1]
    for objects in (kustomize("base"), render()):
        container, = find(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"]
        assert container["image"] == f"kvd:{version}"


def test_the_chart_is_tidy():
    assert lint(CHART, strict=True)["errors"] == []
    lines = (CHART / "values.yaml").read_text().splitlines()
    for number, line in enumerate(lines):
        # Consecutive values may share a comment.
        if line and line[0].isalpha():
            assert lines[number - 1][:1].strip(), f"{line} has no explanation"


@pytest.mark.parametrize("values", [
    {"replica": 3}, {"replicas": "three"}, {"memory": "2"}, {"env": {"REPLICAS": "5"}}, {"env": {"KVD_REPLICAS": [5]}},
    {"env": {"KVD_JOIN": "elsewhere"}}, {"config": {"join": "elsewhere"}}, {"image": {"pullPolicy": "never"}},
    {"service": {"typ": "NodePort"}}, {"fullnameOverride": "Shop"}, {"zone": "east"},
    {"zone": {"nodes": {"m1": "two words"}}}])
def test_a_wrong_value_is_refused(values):
    with pytest.raises(HelmError), Chart.load(CHART) as chart:
        chart.validate_schema(values)
