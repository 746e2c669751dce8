{{/*
`helm upgrade --reuse-values` replaces values.yaml with that of the installed chart. So the templates must work when any
value that version 0.2.0 lacked is missing, and they repeat the defaults of those values.
*/}}

{{/* The name of the objects of a new installation. A Service's name must begin with a letter and have no dots. */}}
{{- define "kvd.defaultFullname" -}}
{{- $name := .Release.Name }}
{{- if or .Values.nameOverride (not .Chart.IsRoot) }}
{{- $name = printf "%s-%s" $name (.Values.nameOverride | default .Chart.Name) }}
{{- end }}
{{- if not (regexMatch "^[a-z]" $name) }}
{{- $name = printf "kvd-%s" $name }}
{{- end }}
{{- replace "." "-" $name }}
{{- end }}

{{/*
Not empty if the objects must keep the names and labels of version 0.2.0, which used the release's name even in a
dependency. Renaming a StatefulSet would delete its pods and their data.
*/}}
{{- define "kvd.hasLegacyNames" -}}
{{- if .Values.nameOverride }}
{{- else if .Values.fullnameOverride }}
{{- if eq .Values.fullnameOverride .Release.Name }}true{{ end }}
{{- else if ne (include "kvd.defaultFullname" .) .Release.Name }}
{{- $labels := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "metadata" "labels" dict }}
{{- $isKvd := eq (get $labels "app.kubernetes.io/name") "kvd" }}
{{- $isOfRelease := eq (get $labels "app.kubernetes.io/instance") .Release.Name }}
{{- /* After the first upgrade this label tells which of several aliases owns it. */}}
{{- $chart := get $labels "helm.sh/chart" }}
{{- $isOfChart := or (not $chart) (regexMatch (printf "^%s-[0-9]+[.]" .Chart.Name) $chart) }}
{{- if and $isKvd $isOfRelease $isOfChart }}true{{ end }}
{{- end }}
{{- end }}

{{- define "kvd.name" -}}
{{- if include "kvd.hasLegacyNames" . }}kvd{{ else }}{{ .Values.nameOverride | default .Chart.Name }}{{ end }}
{{- end }}

{{- define "kvd.fullname" -}}
{{- $name := .Values.fullnameOverride | default (include "kvd.defaultFullname" .) }}
{{- if include "kvd.hasLegacyNames" . }}
{{- $name = .Release.Name }}
{{- end }}
{{- /* Kubernetes appends 11 characters to a StatefulSet's name to make a label, which may have 63. */}}
{{- if gt (len $name) 52 }}
{{- fail (printf "The name %s is longer than 52 characters. Set fullnameOverride." $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* A scalar as text. Unlike toString, toJson never writes a large number with an exponent. */}}
{{- define "kvd.text" -}}
{{- if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end }}
{{- end }}

{{/* A list of maps as one map of strings. Later maps take precedence. */}}
{{- define "kvd.strings" -}}
{{- $all := dict }}
{{- range . }}
{{- range $key, $value := . }}
{{- $_ := set $all $key (include "kvd.text" $value) }}
{{- end }}
{{- end }}
{{- toYaml $all }}
{{- end }}

{{/* A list of defaults and overrides (which may be missing) as one map. */}}
{{- define "kvd.merged" -}}
{{- mergeOverwrite (first .) (last . | default dict) | toYaml }}
{{- end }}

{{/* A StatefulSet's selector is immutable: never add to these. */}}
{{- define "kvd.selectorLabels" -}}
app.kubernetes.io/name: {{ include "kvd.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "kvd.labels" -}}
{{- $standard := dict
  "app.kubernetes.io/version" .Chart.AppVersion
  "app.kubernetes.io/managed-by" .Release.Service
  "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_") }}
{{- include "kvd.strings" (list .Values.commonLabels $standard (include "kvd.selectorLabels" . | fromYaml)) }}
{{- end }}

{{- define "kvd.image" -}}
{{- $image := .Values.image }}
{{- $tag := ternary "" (include "kvd.text" $image.tag) (kindIs "invalid" $image.tag) }}
{{- $image.repository }}:{{ $tag | default .Chart.AppVersion }}{{ with $image.digest }}@{{ . }}{{ end }}
{{- end }}

{{/* The default repository is an image that was loaded into the machines. Pulling it would ask Docker Hub. */}}
{{- define "kvd.pullPolicy" -}}
{{- .Values.image.pullPolicy | default (ternary "Never" "" (eq .Values.image.repository "kvd")) }}
{{- end }}

{{- define "kvd.serverName" -}}
{{- (.Values.tls).serverName | default (printf "%s.%s.svc" (include "kvd.fullname" .) .Release.Namespace) }}
{{- end }}

{{- define "kvd.servicePort" -}}
{{- (.Values.service).port | default 3000 }}
{{- end }}
