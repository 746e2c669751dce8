"""Clusters in Kubernetes are scaled and updated again and again under load, while proxies take long to hear of it.

This imitation stands in for test_kubernetes_manual.py on machines that run no real Kubernetes. The short version is in
ReleaseTests/test_kubernetes.py.
"""

import pytest

import real_kubernetes
from kubernetes import containers, kustomize, unnoticed

HOSTS = 12


@pytest.mark.skipif(not real_kubernetes.refusal(), reason="test_kubernetes_manual.py uses a real Kubernetes instead")
@pytest.mark.timeout(900)
@pytest.mark.parametrize("way", ["base", "deployment"])
def test_clients_notice_nothing(network, way):
    with containers(network) as start:
        kubernetes = start(kustomize(way), proxy_lag=4.0)
        kubernetes.scale(3)
        with unnoticed(kubernetes, kept=5000):
            for count in (5, 1, 3):
                kubernetes.scale(count)
                # A StatefulSet stops a pod before it starts the new one: with the only one, all data would be lost.
                if count > 1 or way == "deployment":
                    kubernetes.update()
