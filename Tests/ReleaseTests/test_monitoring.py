"""`docker/grafana`: the alert rules and the dashboard, held against Prometheus and the metrics of real nodes."""

import json
import re
import subprocess
from contextlib import contextmanager

import requests

from certificates import Authority
from node import ROOT, free_port, until
from streams import nodes

FOLDER = ROOT / "docker/grafana"
RULES = (FOLDER / "alerts.yaml").read_text()


def promtool(*arguments):
    result = subprocess.run(["promtool", *arguments], capture_output=True, text=True, timeout=60)
    assert result.returncode == 0, result.stdout + result.stderr


def test_rules_do_what_they_say():
    promtool("check", "rules", str(FOLDER / "alerts.yaml"))
    promtool("test", "rules", str(FOLDER / "alerts_test.yaml"))


def queries():
    """The query of each panel, of all nodes."""
    panels = json.loads((FOLDER / "dashboard.json").read_text())["panels"]
    texts = {panel["title"]: target["expr"] for panel in panels for target in panel["targets"]}
    values = {"$job": "kvd", "$__rate_interval": "10s"}
    values |= {f"${name}": ".*" for name in ("cluster", "namespace", "service", "instance")}
    return {title: re.sub(r"\$\w+", lambda name: values[name[0]], text) for title, text in texts.items()}


@contextmanager
def prometheus(folder, targets):
    """One that asks nodes every second and has our rules, but doesn't wait a minute before it alerts."""
    rules = re.sub(r"\bfor: \w+", "for: 1s", RULES)
    (folder / "rules.yaml").write_text(rules)
    config = {"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": ["rules.yaml"],
              "scrape_configs": [{"job_name": "kvd", "static_configs": [{"targets": targets}]}]}
    (folder / "prometheus.yaml").write_text(json.dumps(config))
    port = free_port()
    process = subprocess.Popen(
        ["prometheus", f"--config.file={folder}/prometheus.yaml", f"--storage.tsdb.path={folder}/data",
         f"--web.listen-address=127.0.0.1:{port}"],
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def ask(path, **parameters):
        try:
            answer = requests.get(f"http://127.0.0.1:{port}/api/v1/{path}", parameters, timeout=10).json()
        except (requests.ConnectionError, ValueError):
            return None
        assert answer["status"] == "success", answer
        return answer["data"]

    try:
        yield ask
    finally:
        process.kill()
        process.wait()


def test_prometheus_alerts_when_a_node_is_killed(tmp_path):
    with nodes("auto", 3, *Authority(tmp_path).issue().options, "--tls", "optional") as (all, _):
        targets = ["%s:%d" % node.address for node in all]
        metrics = all[0].call("GET", "/metrics").body.decode()
        for name in set(re.findall(r"\bkvd_\w+", RULES + " ".join(queries().values()))):
            assert re.search(rf"^{name}[ {{]", metrics, re.MULTILINE), f"there is no {name} in /metrics"
        with prometheus(tmp_path, targets) as ask:
            def firing():
                alerts = ask("alerts") or {"alerts": []}
                return {(alert["labels"]["alertname"], alert["labels"].get("instance"))
                        for alert in alerts["alerts"] if alert["state"] == "firing"}

            until(lambda: (up := ask("query", query="sum(up)")) and up["result"]
                  and up["result"][0]["value"][1] == "3", "all nodes are asked", 30)
            assert all[0].call("GET", "/nothing").status == 404
            for title, query in queries().items():
                until(lambda query=query: ask("query", query=query)["result"], f"{title} has data", 20)
            assert firing() == set()
            all[2].process.kill()
            until(lambda: ("KvdNodeDown", targets[2]) in firing(), "the alert", 30)
            until(lambda: ("KvdMissingCopies", None) in firing(), "its copies are missed", 30)
