apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: kvd
  labels:
    app.kubernetes.io/name: kvd
    app.kubernetes.io/instance: kvd
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
  endpoints:
    # Only the clients' Service has this port, so each pod is scraped once.
    - port: http
      relabelings:
        # The alert rules expect this job.
        - action: replace
          targetLabel: job
          replacement: kvd
