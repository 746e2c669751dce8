{{/* Settings that follow from other values, overridden by `env`. */}}
{{- define "kvd.settings" -}}
{{- $settings := dict }}
{{- if .Values.storage }}
{{- $_ := set $settings "KVD_DATA_DIR" "/var/lib/kvd" }}
{{- end }}
{{- if .Values.tokenSecret }}
{{- $_ := set $settings "KVD_TOKEN_FILE" "/etc/kvd-tokens/tokens" }}
{{- end }}
{{- $tls := .Values.tls | default dict }}
{{- if $tls.secret }}
{{- $_ := set $settings "KVD_TLS_CERT" "/etc/kvd-tls/tls.crt" }}
{{- $_ := set $settings "KVD_TLS_KEY" "/etc/kvd-tls/tls.key" }}
{{- /* For the commands in the pod. They trust the chain itself, because not every issuer provides a ca.crt. */}}
{{- $_ := set $settings "KVD_CA_FILE" "/etc/kvd-tls/tls.crt" }}
{{- $_ := set $settings "KVD_NODE" "https://127.0.0.1:3000" }}
{{- $_ := set $settings "KVD_SERVER_NAME" (include "kvd.serverName" .) }}
{{- if $tls.optional }}
{{- $_ := set $settings "KVD_TLS" "optional" }}
{{- end }}
{{- if $tls.clientCASecret }}
{{- $_ := set $settings "KVD_TLS_CLIENT_CA" "/etc/kvd-client-ca/ca.crt" }}
{{- $_ := set $settings "KVD_CERT_FILE" "/etc/kvd-tls/tls.crt" }}
{{- $_ := set $settings "KVD_KEY_FILE" "/etc/kvd-tls/tls.key" }}
{{- end }}
{{- else if $tls.clientCASecret }}
{{- fail "tls.clientCASecret requires tls.secret." }}
{{- end }}
{{- if (.Values.zone).nodes }}
{{- $_ := set $settings "KVD_CONFIG" "/etc/kvd-config/$(NODE_NAME).json" }}
{{- else if .Values.config }}
{{- $_ := set $settings "KVD_CONFIG" "/etc/kvd-config/kvd.json" }}
{{- end }}
{{- with (.Values.advertise).http }}
{{- $_ := set $settings "KVD_ADVERTISE" . }}
{{- end }}
{{- with (.Values.advertise).binary }}
{{- $_ := set $settings "KVD_ADVERTISE_BINARY" . }}
{{- end }}
{{- with (.Values.restore).file }}
{{- $_ := set $settings "KVD_RESTORE" (printf "/var/lib/kvd-restore/%s" .) }}
{{- end }}
{{- include "kvd.strings" (list $settings .Values.env) }}
{{- end }}

{{- define "kvd.containerDefaults" -}}
resources:
  requests:
    cpu: {{ .Values.cpu | quote }}
    memory: {{ .Values.memory }}
  # kvd sizes itself by the memory limit. It needs no CPU limit, which would only slow it down.
  limits:
    memory: {{ .Values.memory }}
startupProbe:
  httpGet:
    path: /livez
    port: http
  periodSeconds: 1
  # A node verifies its snapshots before it responds.
  failureThreshold: 600
livenessProbe:
  httpGet:
    path: /livez
    port: http
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet:
    path: /readyz
    port: http
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 2
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL
{{- end }}

{{- define "kvd.container" -}}
name: kvd
image: {{ include "kvd.image" . | quote }}
{{- with include "kvd.pullPolicy" . }}
imagePullPolicy: {{ . }}
{{- end }}
{{- with .Values.extraArgs }}
args:
  {{- range . }}
  - {{ include "kvd.text" . | quote }}
  {{- end }}
{{- end }}
env:
  - name: NAMESPACE
    valueFrom:
      fieldRef:
        fieldPath: metadata.namespace
  - name: KVD_CLUSTER
    value: $(NAMESPACE).{{ include "kvd.fullname" . }}
  - name: KVD_CLUSTER_KEY_FILE
    value: /etc/kvd/key{{ if .Values.acceptedKeySecret }},/etc/kvd-accepted/key{{ end }}
  - name: KVD_JOIN
    value: {{ include "kvd.fullname" . }}-nodes
  {{- if (.Values.zone).nodes }}
  - name: NODE_NAME
    valueFrom:
      fieldRef:
        fieldPath: spec.nodeName
  {{- else if not (or (eq (toString (.Values.zone).fromLabel) "false") (.Values.env).KVD_ZONE (.Values.config).zone) }}
  - name: KVD_ZONE
    valueFrom:
      fieldRef:
        fieldPath: metadata.labels['topology.kubernetes.io/zone']
  {{- end }}
  {{- if or (.Values.advertise).http (.Values.advertise).binary }}
  - name: POD_NAME
    valueFrom:
      fieldRef:
        fieldPath: metadata.name
  - name: HOST_IP
    valueFrom:
      fieldRef:
        fieldPath: status.hostIP
  {{- end }}
  {{- with .Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- range $name, $value := include "kvd.settings" . | fromYaml }}
  - name: {{ $name }}
    value: {{ $value | quote }}
  {{- end }}
{{- $sources := .Values.envFrom | default list }}
{{- if .Values.storage }}
{{- $start := dict "name" (printf "%s-start" (include "kvd.fullname" .)) "optional" true }}
{{- $sources = prepend $sources (dict "configMapRef" $start) }}
{{- end }}
{{- with $sources }}
envFrom:
  {{- toYaml . | nindent 2 }}
{{- end }}
ports:
  - name: http
    containerPort: 3000
  - name: peer
    containerPort: 3100
  - name: peer-udp
    protocol: UDP
    containerPort: 3100
{{- range $field, $default := include "kvd.containerDefaults" . | fromYaml }}
{{ $field }}:
  {{- include "kvd.merged" (list $default (index $.Values $field)) | nindent 2 }}
{{- end }}
volumeMounts:
  - name: key
    mountPath: /etc/kvd
    readOnly: true
  {{- if .Values.acceptedKeySecret }}
  - name: accepted-key
    mountPath: /etc/kvd-accepted
    readOnly: true
  {{- end }}
  {{- if .Values.tokenSecret }}
  - name: tokens
    mountPath: /etc/kvd-tokens
    readOnly: true
  {{- end }}
  {{- if (.Values.tls).secret }}
  - name: server-tls
    mountPath: /etc/kvd-tls
    readOnly: true
  {{- end }}
  {{- if (.Values.tls).clientCASecret }}
  - name: client-ca
    mountPath: /etc/kvd-client-ca
    readOnly: true
  {{- end }}
  {{- if or .Values.config (.Values.zone).nodes }}
  - name: config
    mountPath: /etc/kvd-config
    readOnly: true
  {{- end }}
  {{- if (.Values.restore).file }}
  - name: restore
    mountPath: /var/lib/kvd-restore
    readOnly: true
  {{- end }}
  {{- if .Values.storage }}
  - name: data
    mountPath: /var/lib/kvd
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
