{{- $monitor := .Values.serviceMonitor | default dict }}
{{- if $monitor.enabled }}
{{- if and .Values.tokenSecret (not $monitor.tokenSecret) }}
{{- fail "With tokenSecret, /metrics requires a token. Set serviceMonitor.tokenSecret." }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "kvd.fullname" . | quote }}
  labels:
    {{- include "kvd.strings" (list (include "kvd.labels" . | fromYaml) $monitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "kvd.selectorLabels" . | nindent 6 }}
  endpoints:
    # Only the clients' Service has this port, so each pod is scraped once.
    - port: http
      {{- with $monitor.interval }}
      interval: {{ . }}
      {{- end }}
      {{- with $monitor.tokenSecret }}
      authorization:
        credentials:
          name: {{ . | quote }}
          key: token
      {{- end }}
      relabelings:
        # The alert rules expect this job.
        - action: replace
          targetLabel: job
          replacement: kvd
        {{- with $monitor.relabelings }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
