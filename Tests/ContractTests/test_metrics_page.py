"""docs/monitoring.md lists exactly the metrics that a node has, with their types."""

import re

from certificates import Authority
from node import ROOT


def test_the_manual_lists_every_metric(start, tmp_path):
    node = start(*Authority(tmp_path).issue().options, "--tls", "optional", "--data-dir", str(tmp_path / "data"))
    served = re.findall(r"^# TYPE (\w+) (\w+)", node.call("GET", "/metrics").body.decode(), re.MULTILINE)
    listed = re.findall(r"^\| `(kvd_\w+)[^`]*` \| (\w+) \|", (ROOT / "docs/monitoring.md").read_text(), re.MULTILINE)
    assert sorted(listed) == sorted(served)
