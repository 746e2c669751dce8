# Makes the Prometheus Operator scrape the pods. List it under `components`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - service-monitor.yaml
