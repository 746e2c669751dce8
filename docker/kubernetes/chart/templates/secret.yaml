{{- $name := printf "%s-key" (include "kvd.fullname" .) }}
{{- $old := dict }}
{{- if or (not .Values.keySecret) (has $name (list .Values.keySecret .Values.acceptedKeySecret)) }}
{{- $old = lookup "v1" "Secret" .Release.Namespace $name }}
{{- end }}
{{- /* Helm deletes what a release no longer renders, and version 0.2.0 did not mark its Secret to be kept. */}}
{{- $isOurs := and
  (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $old) .Release.Name)
  (eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $old) (include "kvd.name" .)) }}
{{- if or (not .Values.keySecret) $isOurs }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "kvd.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  # Nodes with different keys ignore each other, so an upgrade keeps what is there.
  key: {{ dig "data" "key" (randAlphaNum 43 | b64enc) $old | quote }}
{{- end }}
