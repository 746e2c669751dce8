{{- if dig "enabled" true (.Values.podDisruptionBudget | default dict) }}
# Draining machines takes away one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "kvd.fullname" . | quote }}
  labels:
    {{- include "kvd.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "kvd.selectorLabels" . | nindent 6 }}
{{- end }}
