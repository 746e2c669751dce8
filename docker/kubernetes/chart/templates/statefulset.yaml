{{- $name := include "kvd.fullname" . }}
{{- $selector := include "kvd.selectorLabels" . | fromYaml }}
{{- $annotations := dict }}
{{- with .Values.config }}
{{- /* Nodes read the file only when they start, so a change has to replace the pods. */}}
{{- $_ := set $annotations "checksum/config" (toJson . | sha256sum) }}
{{- end }}
{{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if ne (toString .Values.fixedUser) "false" }}
{{- $security = merge $security (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) }}
{{- end }}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- if not (or .Values.topologySpreadConstraints (hasKey $affinity "podAntiAffinity")) }}
{{- /* The scheduler ignores all spread constraints on machines that lack the label of one, such as the zone. */}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
{{- $preferred := list (dict "weight" 100 "podAffinityTerm" $term) }}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" $preferred) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "kvd.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # Pods that start or stop together do so at once. Updates still replace one after the other.
  podManagementPolicy: Parallel
  {{- with .Values.updateStrategy }}
  updateStrategy:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "kvd.strings" (list .Values.commonLabels .Values.podLabels $selector) | nindent 8 }}
      {{- if or $annotations .Values.podAnnotations }}
      annotations:
        {{- include "kvd.strings" (list .Values.podAnnotations $annotations) | nindent 8 }}
      {{- end }}
    spec:
      # Longer than a node needs to hand over its data: 16 s per GiB and core, and up to a minute for its clients.
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 600 | int }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- range $field := list "serviceAccountName" "priorityClassName" "tolerations" "initContainers" }}
      {{- with index $.Values $field }}
      {{- dict $field . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- with $affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- include "kvd.strings" (list .) | nindent 8 }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ if kindIs "string" . }}{{ quote . }}{{ else }}{{ quote .name }}{{ end }}
        {{- end }}
      {{- end }}
      securityContext:
        {{- include "kvd.merged" (list $security .Values.podSecurityContext) | nindent 8 }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints }}
        - {{- toYaml . | nindent 10 }}
          {{- if not .labelSelector }}
          labelSelector:
            matchLabels:
              {{- toYaml $selector | nindent 14 }}
          {{- end }}
        {{- else }}
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- toYaml $selector | nindent 14 }}
        {{- end }}
        {{- end }}
      containers:
        - {{- include "kvd.container" . | nindent 10 }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: key
          secret:
            secretName: {{ .Values.keySecret | default (printf "%s-key" $name) | quote }}
            defaultMode: 0440
        {{- with .Values.acceptedKeySecret }}
        - name: accepted-key
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.tokenSecret }}
        - name: tokens
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- with (.Values.tls).secret }}
        - name: server-tls
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- with (.Values.tls).clientCASecret }}
        - name: client-ca
          secret:
            secretName: {{ . | quote }}
            # The Secret may also hold the authority's private key.
            items:
              - key: ca.crt
                path: ca.crt
        {{- end }}
        {{- if or .Values.config (.Values.zone).nodes }}
        - name: config
          configMap:
            name: {{ $name }}-config
        {{- end }}
        {{- if (.Values.restore).file }}
        {{- if not .Values.restore.volume }}
        {{- fail "restore.file is a path in restore.volume, which is not set." }}
        {{- end }}
        - name: restore
          {{- toYaml .Values.restore.volume | nindent 10 }}
        {{- else if (.Values.restore).volume }}
        {{- fail "restore.volume is set without restore.file, so nothing would be restored." }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if .Values.storage }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        {{- with .Values.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage }}
  {{- end }}
