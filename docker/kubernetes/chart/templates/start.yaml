{{- /* Lets one or two pods resume a larger cluster. It is not in the pod template, so that scaling restarts no pod. */}}
{{- if and .Values.storage (has (int .Values.replicas) (list 1 2)) (not (.Values.config).expect) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kvd.fullname" . }}-start
  labels:
    {{- include "kvd.labels" . | nindent 4 }}
data:
  KVD_EXPECT: "1"
{{- end }}
