{{- if or .Values.config (.Values.zone).nodes }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kvd.fullname" . }}-config
  labels:
    {{- include "kvd.labels" . | nindent 4 }}
data:
  {{- /* With zone.nodes there is a file for each machine, and a pod reads the one of its machine. */}}
  {{- range $node, $zone := (.Values.zone).nodes }}
  {{- $config := deepCopy ($.Values.config | default dict) }}
  {{- with include "kvd.text" $zone }}
  {{- $_ := set $config "zone" . }}
  {{- end }}
  {{ printf "%s.json" $node | quote }}: {{ toJson $config | quote }}
  {{- else }}
  kvd.json: {{ toJson .Values.config | quote }}
  {{- end }}
{{- end }}
