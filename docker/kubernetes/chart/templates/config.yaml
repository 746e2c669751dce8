{{- with .Values.config }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kvd.fullname" $ }}-config
  labels:
    {{- include "kvd.labels" $ | nindent 4 }}
data:
  kvd.json: {{ toJson . | quote }}
{{- end }}
