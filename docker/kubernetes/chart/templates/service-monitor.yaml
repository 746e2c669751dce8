{{- $monitor := .Values.serviceMonitor | default dict }}
{{- if $monitor.enabled }}
{{- if and .Values.tokenSecret (not $monitor.tokenSecret) }}
{{- fail "With tokenSecret, /metrics requires a token. Set serviceMonitor.tokenSecret." }}
{{- end }}
{{- if and (.Values.tls).clientCASecret (not ($monitor.tlsConfig).cert) (not ($monitor.tlsConfig).certFile) }}
{{- fail "With tls.clientCASecret, /metrics requires a client certificate. Set serviceMonitor.tlsConfig.cert and keySecret." }}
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
      {{- with (.Values.tls).secret }}
      {{- $defaults := dict "serverName" (include "kvd.serverName" $) "ca" (dict "secret" (dict "name" . "key" "ca.crt")) }}
      {{- if ($monitor.tlsConfig).caFile }}
      {{- $_ := unset $defaults "ca" }}
      {{- end }}
      scheme: https
      tlsConfig:
        {{- /* Not a deep merge: "ca" may name a ConfigMap instead, or be empty for the system's authorities. */}}
        {{- range $key, $value := $monitor.tlsConfig }}
        {{- $_ := set $defaults $key $value }}
        {{- end }}
        {{- toYaml $defaults | nindent 8 }}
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
