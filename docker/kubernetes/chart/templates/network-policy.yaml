{{- $policy := .Values.networkPolicy | default dict }}
{{- if dig "enabled" true $policy }}
# Only nodes reach the peer port, and nodes reach only each other.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "kvd.fullname" . | quote }}
  labels:
    {{- include "kvd.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "kvd.selectorLabels" . | nindent 6 }}
  policyTypes:
    - Ingress
    - Egress
  ingress:
    - ports:
        - port: 3000
      {{- with $policy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
        # `kvd ls` in one pod queries the others.
        - podSelector:
            matchLabels:
              {{- include "kvd.selectorLabels" $ | nindent 14 }}
      {{- end }}
    - from:
        - podSelector:
            matchLabels:
              {{- include "kvd.selectorLabels" . | nindent 14 }}
      ports:
        - port: 3100
        - protocol: UDP
          port: 3100
    {{- with $policy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "kvd.selectorLabels" . | nindent 14 }}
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
    {{- with $policy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
