# Clients may come from everywhere, but only nodes reach the port of nodes, and nodes only each other.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kvd
      app.kubernetes.io/instance: kvd
  policyTypes:
    - Ingress
    - Egress
  ingress:
    - ports:
        - port: 3000
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvd
              app.kubernetes.io/instance: kvd
      ports:
        - port: 3100
        - protocol: UDP
          port: 3100
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvd
              app.kubernetes.io/instance: kvd
      ports:
        # For `kvd ls` and `kvd recover` in a pod.
        - port: 3000
        - port: 3100
        - protocol: UDP
          port: 3100
    # DNS
    - ports:
        - port: 53
        - protocol: UDP
          port: 53
