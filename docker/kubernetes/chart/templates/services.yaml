{{- $service := .Values.service | default dict }}
# Clients use this one.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kvd.fullname" . | quote }}
  labels:
    {{- include "kvd.strings" (list $service.labels (include "kvd.labels" . | fromYaml)) | nindent 4 }}
  {{- with $service.annotations }}
  annotations:
    {{- include "kvd.strings" (list .) | nindent 4 }}
  {{- end }}
spec:
  {{- with $service.type }}
  type: {{ . }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "kvd.selectorLabels" . | nindent 4 }}
  ports:
    - name: http
      port: {{ include "kvd.servicePort" . }}
      targetPort: http
      {{- with $service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
# Nodes find each other by this one's name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kvd.fullname" . }}-nodes
  labels:
    {{- include "kvd.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A pod is ready only once it has found the others, so they must find it before.
  publishNotReadyAddresses: true
  selector:
    {{- include "kvd.selectorLabels" . | nindent 4 }}
  ports:
    - name: peer
      port: 3100
      targetPort: peer
    - name: peer-udp
      protocol: UDP
      port: 3100
      targetPort: peer-udp
