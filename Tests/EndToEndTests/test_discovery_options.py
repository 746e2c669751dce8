"""`--discovery`, `--discovery-port` and `--multicast-group`."""

import json

import pytest

from node import run_kvd

HOSTS = 3


@pytest.mark.parametrize("option, value", [
    ("discovery", "sometimes"), ("discovery-port", "0"), ("discovery-port", "65536"), ("discovery-port", "udp"),
    ("multicast-group", "10.0.0.1"), ("multicast-group", "239.1.1.1:3099"), ("multicast-group", "group.example"),
    ("multicast-group", "239.1.1.1,239.1.1.2"), ("multicast-group", "ff02::7"), ("multicast-group", "fd00::7")])
def test_an_invalid_value_is_named(option, value):
    result = run_kvd("serve", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", f"--{option}", value)
    assert result.returncode == 64 and f"--{option}" in result.stderr and f'"{value}"' in result.stderr, result


def test_the_peer_port_must_differ_from_the_discovery_port():
    result = run_kvd("serve", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:4099", "--discovery-port", "4099")
    assert result.returncode == 64 and "beacons" in result.stderr, result


@pytest.mark.parametrize("settings", [
    {"discovery-port": 4099},
    {"discovery": "broadcast", "discovery-port": 4099},
    {"discovery": "multicast", "multicast-group": "239.192.0.7,ff15::7"},
    {"discovery": "off"}], ids=str)
def test_nodes_find_only_those_with_the_same_settings(cluster, tmp_path, settings):
    a, b, c = cluster.network.hosts
    if settings.get("discovery") == "off":
        settings = {**settings, "join": f"{a.address},{b.address}"}
    [outsider] = cluster.start([c])
    (tmp_path / "kvd.json").write_text(json.dumps(settings))
    variables = {"KVD_" + name.upper().replace("-", "_"): str(value) for name, value in settings.items()}
    pair = [*cluster.start([a], "--expect", "2", "--config", str(tmp_path / "kvd.json"), is_ready=False),
            *cluster.start([b], "--expect", "2", environment=variables, is_ready=False)]
    cluster.until_one(pair)
    assert cluster.is_one([outsider])


def test_a_node_without_discovery_has_no_socket_for_it(cluster):
    host = cluster.network.hosts[0]
    cluster.start([host], "--discovery", "off")
    assert f":{3099:04X} " not in host.run(["cat", "/proc/net/udp"]).stdout
