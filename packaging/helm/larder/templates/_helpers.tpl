{{- define "larder.name" -}}
{{- if contains "larder" .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}{{ else }}{{ printf "%s-larder" .Release.Name | trunc 50 | trimSuffix "-" }}{{ end }}
{{- end }}

{{- define "larder.selector" -}}
app.kubernetes.io/name: larder
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "larder.labels" -}}
{{ include "larder.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* A setting's value. YAML reads yes and no as booleans, and large numbers as fractions. */}}
{{- define "larder.value" -}}
{{- if kindIs "bool" . }}{{ ternary "yes" "no" . }}{{ else if and (kindIs "float64" .) (eq (float64 (int64 .)) (float64 .)) }}{{ int64 . }}{{ else }}{{ . }}{{ end }}
{{- end }}

{{- define "larder.secret" -}}
{{ .Values.auth.existingSecret | default (include "larder.name" .) }}
{{- end }}

{{/* The host name of a pod: it stays the same when the pod gets another address. Takes the root and the pod's name. */}}
{{- define "larder.host" -}}
{{ index . 1 }}.{{ include "larder.name" (index . 0) }}-nodes.{{ (index . 0).Release.Namespace }}.svc
{{- end }}

{{/* The settings with passwords, as YAML. Arguments would show them to everyone who may read pods. A test compares the names with the table of settings. */}}
{{- define "larder.secretSettings" -}}
{{ pick .Values.settings "user" "requirepass" "cluster-secret" "masterauth" "primaryauth" "site-password" "tls-key-file-pass" "tls-client-key-file-pass" | toYaml }}
{{- end }}

{{/* The variable of a setting. */}}
{{- define "larder.variable" -}}
LARDER_{{ . | upper | replace "-" "_" }}
{{- end }}

{{/* Refuses values that cannot work. */}}
{{- define "larder.check" -}}
{{- $nodes := int .Values.nodes }}
{{- $replicas := int .Values.replicas }}
{{- if or (lt $replicas 0) (gt $replicas 5) }}
{{- fail (printf "replicas is %d: use 0 to 5" $replicas) }}
{{- end }}
{{- if ne (mod $nodes (add1 $replicas)) 0 }}
{{- fail (printf "nodes is %d, which cannot be divided into shards of a primary and %d replicas: use a multiple of %d" $nodes $replicas (add1 $replicas)) }}
{{- end }}
{{- if eq $nodes 2 }}
{{- fail "nodes is 2: only one of two nodes votes, so the cluster cannot fail over while that pod restarts. Use nodes=3 with replicas=2, or nodes=4 with replicas=1" }}
{{- end }}
{{- range $name, $source := .Values.files }}
{{- if not (and (kindIs "map" $source) (eq (len $source) 1) (or $source.secret $source.configMap)) }}
{{- fail (printf "files.%s must be either {secret: NAME} or {configMap: NAME}" $name) }}
{{- end }}
{{- if not (regexMatch "^[a-z0-9]([-a-z0-9]{0,48}[a-z0-9])?$" $name) }}
{{- fail (printf "files.%s cannot name a volume: use up to 50 lowercase letters, digits and hyphens" $name) }}
{{- end }}
{{- end }}
{{- end }}
