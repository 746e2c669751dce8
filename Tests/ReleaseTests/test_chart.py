"""The values of the Helm chart. What depends on installed objects is in AcceptanceTests/test_kubernetes_manual.py."""

import json
import os
import shutil
import subprocess

import kubernetes_validate
import pytest
import yaml
from helm_python import HelmError
from helm_python.chart import Chart

from kubernetes import MANIFESTS, find
from node import ROOT

CHART = MANIFESTS / "chart"
SELECTOR = {"app.kubernetes.io/name": "kvd", "app.kubernetes.io/instance": "kvd"}
# The values.yaml of version 0.2.0.
OLD_DEFAULTS = {"image": {"repository": "kvd", "tag": ""}, "replicas": 3, "memory": "2Gi", "cpu": "1", "env": {},
                "keySecret": ""}


def render(values=None, name="kvd", folder=CHART):
    """The objects of a release, checked against the schemas of the chart and of Kubernetes."""
    with Chart.load(folder) as chart:
        chart.validate_schema(values or {})
        files = chart.render(values or {}, name=name, namespace="shop")
    objects = [one for file, text in files.items() if file.endswith(".yaml") for one in yaml.safe_load_all(text) if one]
    for one in objects:
        if one["kind"] != "ServiceMonitor":
            kubernetes_validate.validate(one, "1.27", strict=True)
    return objects


def pod_of(objects):
    return find(objects, "StatefulSet")["spec"]["template"]["spec"]


def container_of(objects):
    return pod_of(objects)["containers"][0]


def names(objects, kind):
    return sorted(one["metadata"]["name"] for one in objects if one["kind"] == kind)


def parent(folder):
    """A chart that depends on kvd's."""
    shutil.copytree(CHART, folder / "charts/kvd")
    dependency = {"name": "kvd", "version": "*", "condition": "kvd.enabled"}
    (folder / "Chart.yaml").write_text(
        json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}))
    return folder


def test_a_dependency_leaves_the_name_of_the_release_to_the_application(tmp_path):
    objects = render({"kvd": {"enabled": True}}, "shop", parent(tmp_path))
    assert {one["metadata"]["name"] for one in objects} == {"shop-kvd", "shop-kvd-nodes", "shop-kvd-key"}


def test_a_dependency_can_ask_for_the_names_and_selector_of_the_first_chart(tmp_path):
    workload = find(render({"kvd": {"fullnameOverride": "shop"}}, "shop", parent(tmp_path)), "StatefulSet", "shop")
    assert workload["spec"]["selector"]["matchLabels"] == SELECTOR | {"app.kubernetes.io/instance": "shop"}
    assert workload["spec"]["serviceName"] == "shop-nodes"


@pytest.mark.parametrize("release, values, name", [
    ("blue", {}, "blue"), ("123", {}, "kvd-123"), ("true", {}, "true"), ("a.b", {}, "a-b"),
    ("blue", {"nameOverride": "cache"}, "blue-cache"), ("blue", {"fullnameOverride": "cache"}, "cache")])
def test_objects_have_valid_names_and_the_standard_labels(release, values, name):
    objects = render(values, release)
    assert names(objects, "Service") == [name, f"{name}-nodes"] and names(objects, "StatefulSet") == [name]
    for one in objects:
        labels = one["metadata"]["labels"]
        assert labels["app.kubernetes.io/instance"] == release and labels["app.kubernetes.io/managed-by"] == "Helm"
        assert labels["helm.sh/chart"] == f"kvd-{labels['app.kubernetes.io/version']}"


def test_the_defaults_of_the_first_chart_give_the_same_objects(tmp_path):
    """`helm upgrade --reuse-values` replaces values.yaml so."""
    folder = shutil.copytree(CHART, tmp_path / "kvd")
    (folder / "values.yaml").write_text(json.dumps(OLD_DEFAULTS))
    values = {"keySecret": "mine", "tokenSecret": "tokens"}
    assert render(values, folder=folder) == render(values)


@pytest.mark.parametrize("image, reference, policy", [
    ({"tag": "1"}, "kvd:1", "Never"),
    ({"tag": "1", "pullPolicy": "Always"}, "kvd:1", "Always"),
    ({"repository": "example.com/kvd", "tag": 20270101}, "example.com/kvd:20270101", None),
    ({"repository": "example.com/kvd", "tag": 0.3, "digest": "sha256:" + "a" * 64},
     "example.com/kvd:0.3@sha256:" + "a" * 64, None)])
def test_the_image_is_pulled_only_from_a_registry_that_was_chosen(image, reference, policy):
    container = container_of(render({"image": image}))
    assert (container["image"], container.get("imagePullPolicy")) == (reference, policy)


@pytest.mark.parametrize("affinity", [{}, {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}}])
def test_pods_prefer_different_machines_without_relying_on_zone_labels(affinity):
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": SELECTOR}}
    apart = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": term}]}
    assert pod_of(render({"affinity": affinity}))["affinity"] == affinity | {"podAntiAffinity": apart}


def test_one_pod_may_resume_a_larger_cluster_and_scaling_restarts_no_pod():
    one, three = (render({"storage": "1Gi", "replicas": count}) for count in (1, 3))
    source, = container_of(one)["envFrom"]
    assert find(one, "ConfigMap", source["configMapRef"]["name"])["data"] == {"KVD_EXPECT": "1"}
    assert pod_of(one) == pod_of(three) and source["configMapRef"]["optional"] and not names(three, "ConfigMap")


def test_the_packaged_chart_pulls_the_published_image(tmp_path):
    subprocess.run([ROOT / ".ci/chart", tmp_path / "kvd"], env=os.environ | {"REGISTRY": "r.test:5000/a"}, check=True)
    container = container_of(render(folder=tmp_path / "kvd"))
    assert container["image"].startswith("r.test:5000/a/kvd:") and container.get("imagePullPolicy") != "Never"


def test_the_usual_values_reach_the_pod():
    verbatim = {
        "nodeSelector": {"disk": "ssd"}, "tolerations": [{"key": "kvd", "operator": "Exists"}],
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "rack"}]}},
        "priorityClassName": "high", "serviceAccountName": "kvd", "terminationGracePeriodSeconds": 3600,
        "initContainers": [{"name": "first", "image": "first"}]}
    volume, mount = {"name": "tls", "secret": {"secretName": "tls"}}, {"name": "tls", "mountPath": "/tls"}
    variable = {"name": "KVD_TOKEN", "valueFrom": {"secretKeyRef": {"name": "client", "key": "token"}}}
    spread = {"topologyKey": "rack", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    objects = render(verbatim | {
        "imagePullSecrets": ["a", {"name": "b"}], "extraVolumes": [volume], "extraVolumeMounts": [mount],
        "extraEnv": [variable], "envFrom": [{"secretRef": {"name": "all"}}], "env": {"KVD_MEMORY": 1073741824},
        "extraArgs": ["--cores", 2], "extraContainers": [{"name": "proxy", "image": "proxy"}], "memory": "1.5Gi",
        "resources": {"limits": {"cpu": "4"}}, "readinessProbe": {"httpGet": {"scheme": "HTTPS"}},
        "topologySpreadConstraints": [spread], "podAnnotations": {"scrape": True}, "commonLabels": {"team": "shop"},
        "podLabels": {"tier": 1, "app.kubernetes.io/name": "other"}, "updateStrategy": {"type": "OnDelete"}})
    workload, pod, container = find(objects, "StatefulSet")["spec"], pod_of(objects), container_of(objects)
    assert {field: pod[field] for field in verbatim} == verbatim
    assert pod["imagePullSecrets"] == [{"name": "a"}, {"name": "b"}] and pod["containers"][1]["name"] == "proxy"
    assert pod["topologySpreadConstraints"] == [spread | {"labelSelector": {"matchLabels": SELECTOR}}]
    assert volume in pod["volumes"] and mount in container["volumeMounts"]
    assert container["env"][-2:] == [variable, {"name": "KVD_MEMORY", "value": "1073741824"}]
    assert container["args"] == ["--cores", "2"] and container["envFrom"] == [{"secretRef": {"name": "all"}}]
    assert container["resources"]["limits"] == {"cpu": "4", "memory": "1.5Gi"}
    assert container["readinessProbe"]["httpGet"] == {"path": "/readyz", "port": "http", "scheme": "HTTPS"}
    assert workload["template"]["metadata"] == {
        "annotations": {"scrape": "true"}, "labels": SELECTOR | {"tier": "1", "team": "shop"}}
    assert workload["selector"]["matchLabels"] == SELECTOR and workload["updateStrategy"] == {"type": "OnDelete"}
    assert all(one["metadata"]["labels"]["team"] == "shop" for one in objects)


def test_the_platform_may_choose_the_user():
    objects = render({"fixedUser": False, "podSecurityContext": {"fsGroup": 7},
                      "securityContext": {"readOnlyRootFilesystem": False}})
    assert pod_of(objects)["securityContext"] == {
        "runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}, "fsGroup": 7}
    assert container_of(objects)["securityContext"] == {
        "allowPrivilegeEscalation": False, "readOnlyRootFilesystem": False, "capabilities": {"drop": ["ALL"]}}


def test_the_service_and_the_network_policy_take_their_values():
    client, rule = {"podSelector": {"matchLabels": {"app": "shop"}}}, {"ports": [{"port": 5353}]}
    nodes = {"podSelector": {"matchLabels": SELECTOR}}
    objects = render({
        "service": {"type": "LoadBalancer", "port": 80, "nodePort": 30080, "annotations": {"internal": True},
                    "labels": {"a": "b"}, "loadBalancerSourceRanges": ["10.0.0.0/8"]},
        "networkPolicy": {"clients": [client], "extraIngress": [rule], "extraEgress": [rule]}})
    service, policy = find(objects, "Service"), find(objects, "NetworkPolicy")["spec"]
    assert service["metadata"]["annotations"] == {"internal": "true"} and service["metadata"]["labels"]["a"] == "b"
    assert service["spec"] == {"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"], "selector": SELECTOR,
                               "ports": [{"name": "http", "port": 80, "targetPort": "http", "nodePort": 30080}]}
    assert policy["ingress"][-1] == policy["egress"][-1] == rule
    # `kvd ls` and `kvd recover` in a pod use the HTTP port of the others.
    assert policy["ingress"][0] == {"ports": [{"port": 3000}], "from": [client, nodes]}
    assert policy["egress"][0]["to"] == [nodes] and {"port": 3000} in policy["egress"][0]["ports"]
    objects = render({"networkPolicy": {"enabled": False}, "podDisruptionBudget": {"enabled": False}})
    assert {one["kind"] for one in objects} == {"Secret", "Service", "StatefulSet"}


def test_each_file_that_a_setting_names_is_in_its_volume():
    objects = render({"keySecret": "new", "acceptedKeySecret": "old", "tokenSecret": "clients", "config": {"cores": 1},
                      "restore": {"volume": {"persistentVolumeClaim": {"claimName": "backups"}}, "file": "a.kvd"}})
    volumes = {volume.pop("name"): volume for volume in pod_of(objects)["volumes"]}
    mounts = {mount["mountPath"]: volumes[mount["name"]] for mount in container_of(objects)["volumeMounts"]}
    settings = {one["name"]: one.get("value") for one in container_of(objects)["env"]}

    def sources(name):
        return [(mounts[folder], file) for folder, file in (path.rsplit("/", 1) for path in settings[name].split(","))]

    def secret(name):
        return {"secret": {"secretName": name, "defaultMode": 0o440}}

    assert sources("KVD_CLUSTER_KEY_FILE") == [(secret("new"), "key"), (secret("old"), "key")]
    assert sources("KVD_TOKEN_FILE") == [(secret("clients"), "tokens")]
    assert sources("KVD_RESTORE") == [({"persistentVolumeClaim": {"claimName": "backups"}}, "a.kvd")]
    assert sources("KVD_CONFIG") == [({"configMap": {"name": "kvd-config"}}, "kvd.json")]
    assert json.loads(find(objects, "ConfigMap", "kvd-config")["data"]["kvd.json"]) == {"cores": 1}


def variables_of(objects):
    """The container's variables in their order, each with its value or the field that it comes from."""
    return {one["name"]: one.get("value") or one["valueFrom"]["fieldRef"]["fieldPath"]
            for one in container_of(objects)["env"]}


@pytest.mark.parametrize("values, zone", [
    ({}, "metadata.labels['topology.kubernetes.io/zone']"), ({"zone": {"fromLabel": False}}, None),
    ({"env": {"KVD_ZONE": "east"}}, "east"), ({"config": {"zone": "east"}}, None)])
def test_the_zone_comes_from_the_label_unless_it_is_set_otherwise(values, zone):
    objects = render(values)
    assert variables_of(objects).get("KVD_ZONE") == zone
    assert len(variables_of(objects)) == len(container_of(objects)["env"])


def test_advertised_addresses_can_refer_to_the_pod():
    variables = variables_of(render({"advertise": {"http": "$(POD_NAME).example.com", "binary": "$(HOST_IP):31000"}}))
    assert variables["KVD_ADVERTISE"] == "$(POD_NAME).example.com"
    assert variables["KVD_ADVERTISE_BINARY"] == "$(HOST_IP):31000"
    # Kubernetes expands only variables that are defined earlier.
    assert max(map(list(variables).index, ["POD_NAME", "HOST_IP"])) < list(variables).index("KVD_ADVERTISE")
    assert not {"POD_NAME", "KVD_ADVERTISE"} & set(variables_of(render()))


@pytest.mark.parametrize("config", [{}, {"cores": 1}])
def test_each_listed_machine_has_a_configuration_file_with_its_zone(config):
    objects = render({"zone": {"nodes": {"m1.example.com": "east", "m2": 2, "m3": ""}}, "config": config})
    files = {name: json.loads(text) for name, text in find(objects, "ConfigMap", "kvd-config")["data"].items()}
    assert files == {
        "m1.example.com.json": config | {"zone": "east"}, "m2.json": config | {"zone": "2"}, "m3.json": config}
    # Kubernetes expands only variables that are defined earlier.
    assert list(variables_of(objects).items())[-2:] == [
        ("NODE_NAME", "spec.nodeName"), ("KVD_CONFIG", "/etc/kvd-config/$(NODE_NAME).json")]
    assert "KVD_ZONE" not in variables_of(objects)
    assert {"name": "config", "configMap": {"name": "kvd-config"}} in pod_of(objects)["volumes"]
    assert {"name": "config", "mountPath": "/etc/kvd-config", "readOnly": True} in container_of(objects)["volumeMounts"]


def test_a_changed_configuration_replaces_the_pods():
    one, two = (find(render({"config": {"cores": cores}}), "StatefulSet")["spec"]["template"] for cores in (1, 2))
    assert one != two


def test_the_service_monitor_scrapes_each_pod_once_with_its_token():
    objects = render({"tokenSecret": "clients", "serviceMonitor": {
        "enabled": True, "tokenSecret": "reader", "interval": "15s", "labels": {"release": "prometheus"}}})
    monitor = find(objects, "ServiceMonitor")
    endpoint, = monitor["spec"]["endpoints"]
    scraped = [one["metadata"]["name"] for one in objects if one["kind"] == "Service"
               and monitor["spec"]["selector"]["matchLabels"].items() <= one["metadata"]["labels"].items()
               for port in one["spec"]["ports"] if port["name"] == endpoint["port"]]
    assert scraped == ["kvd"] and monitor["metadata"]["labels"]["release"] == "prometheus"
    assert endpoint["authorization"] == {"credentials": {"name": "reader", "key": "token"}}
    assert endpoint["interval"] == "15s"


@pytest.mark.parametrize("values, message", [
    ({"tokenSecret": "clients", "serviceMonitor": {"enabled": True}}, "Set serviceMonitor.tokenSecret"),
    ({"restore": {"file": "a.kvd"}}, "restore.volume, which is not set"),
    ({"restore": {"volume": {"emptyDir": {}}}}, "without restore.file"),
    ({"fullnameOverride": "a" * 53}, "longer than 52")])
def test_values_that_cannot_work_are_refused_with_the_reason(values, message):
    with pytest.raises(HelmError, match=message):
        render(values)


def test_the_schema_the_defaults_and_the_readme_have_the_same_values():
    schema = set(json.loads((CHART / "values.schema.json").read_text())["properties"]) - {"global"}
    assert schema == set(yaml.safe_load((CHART / "values.yaml").read_text()))
    readme = (CHART / "README.md").read_text()
    assert [name for name in schema if f"`{name}`" not in readme] == []
