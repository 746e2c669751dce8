"""docs/monitoring.md lists exactly the metrics that a node has."""

import re

from certificates import Authority
from node import ROOT


def test_the_manual_lists_every_metric(start, tmp_path):
    node = start(*Authority(tmp_path).issue().options, "--tls", "optional", "--data-dir", str(tmp_path / "data"))
    served = re.findall(r"^# TYPE (\w+)", node.call("GET", "/metrics").body.decode(), re.MULTILINE)
    assert set(re.findall(r"`(kvd_\w+)", (ROOT / "docs/monitoring.md").read_text())) == set(served)
