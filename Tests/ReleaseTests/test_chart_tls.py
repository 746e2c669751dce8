"""The TLS values of the Helm chart."""

import shutil

import pytest
from helm_python import HelmError

from certificates import Authority
from kubernetes import find
from node import Node, run_kvd
from test_chart import container_of, pod_of, render

MONITOR = {"serviceMonitor": {"enabled": True}}


def test_a_node_and_its_commands_work_with_the_rendered_settings(tmp_path):
    objects = render({"tls": {"secret": "cert", "clientCASecret": "clients"}})
    authority = Authority(tmp_path)
    identity = authority.issue("kvd.shop.svc")
    (tmp_path / "key").write_text("the key of this cluster")
    secrets = {"cert": {"tls.crt": identity.cert, "tls.key": identity.key}, "clients": {"ca.crt": authority.cert},
               "kvd-key": {"key": tmp_path / "key"}}
    volumes = {volume["name"]: volume["secret"]["secretName"] for volume in pod_of(objects)["volumes"]}
    for mount in container_of(objects)["volumeMounts"]:
        folder = tmp_path / mount["mountPath"].lstrip("/")
        folder.mkdir(parents=True)
        for field, source in secrets[volumes[mount["name"]]].items():
            shutil.copy(source, folder / field)
    environment = {one["name"]: one["value"].replace("/etc/", f"{tmp_path}/etc/")
                   for one in container_of(objects)["env"]
                   if one["name"] not in ("NAMESPACE", "KVD_CLUSTER", "KVD_JOIN") and "value" in one}
    node = Node(environment=environment)
    try:
        assert [line for line in node.lines if any(f"{name} is not a setting" in line for name in environment)] == []
        assert node.call("GET", "/k").status == 400
        environment["KVD_NODE"] = environment["KVD_NODE"].replace(":3000", f":{node.address[1]}")
        result = run_kvd("set", "k", "v", environment=environment)
        assert result.returncode == 0, result.stderr
    finally:
        node.stop()


def test_optional_and_the_server_name_reach_the_pod():
    container = container_of(render({"tls": {"secret": "cert", "optional": True, "serverName": "kv.example.com"}}))
    environment = {one["name"]: one.get("value") for one in container["env"]}
    assert (environment["KVD_TLS"], environment["KVD_SERVER_NAME"]) == ("optional", "kv.example.com")
    assert "KVD_TLS_CLIENT_CA" not in environment


def test_prometheus_scrapes_with_tls():
    def endpoint(**monitor):
        values = {"tls": {"secret": "cert"}, "serviceMonitor": {"enabled": True, **monitor}}
        return find(render(values), "ServiceMonitor")["spec"]["endpoints"][0]

    assert endpoint()["scheme"] == "https"
    default = {"secret": {"name": "cert", "key": "ca.crt"}}
    assert endpoint()["tlsConfig"] == {"serverName": "kvd.shop.svc", "ca": default}
    own = {"configMap": {"name": "roots", "key": "all.crt"}}
    assert endpoint(tlsConfig={"ca": own})["tlsConfig"] == {"serverName": "kvd.shop.svc", "ca": own}
    assert endpoint(tlsConfig={"caFile": "/ca"})["tlsConfig"] == {"serverName": "kvd.shop.svc", "caFile": "/ca"}


@pytest.mark.parametrize("values, message", [
    ({"tls": {"clientCASecret": "clients"}}, "requires tls.secret"),
    ({"tls": {"secret": "cert", "clientCASecret": "clients"}} | MONITOR, "requires a client certificate")])
def test_incomplete_values_are_refused(values, message):
    with pytest.raises(HelmError, match=message):
        render(values)
