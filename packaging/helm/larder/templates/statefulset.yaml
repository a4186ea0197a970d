{{- $root := . }}
{{- $name := include "larder.name" . }}
{{- $nodes := int .Values.nodes }}
{{- $isCluster := gt $nodes 1 }}
{{- include "larder.check" . }}
{{- if and (.Values.sentinel).enabled (not $isCluster) }}
{{- fail "sentinel.enabled needs a cluster: add --set nodes=3 --set replicas=2" }}
{{- end }}
{{- $tls := (.Values.tls).existingSecret }}
{{- $secrets := include "larder.secretSettings" . | fromYaml }}
{{- $settings := dict "admin-port" 9121 "metrics-without-password" true }}
{{- $isDurable := has (lower (toString (.Values.settings).appendonly)) (list "yes" "true" "on") }}
{{- if and $isCluster (eq (int .Values.replicas) 0) (not $isDurable) }}
{{- $_ := set $settings "cluster-abandon-after" "10s" }}
{{- end }}
{{- if $isCluster }}
{{- $_ := set $settings "cluster-hand-over" "yes" }}
{{- /* The last third of the grace period is for saving. */}}
{{- $_ := set $settings "shutdown-timeout" (div (mul (int .Values.terminationGracePeriodSeconds) 2) 3) }}
{{- end }}
{{- range $setting, $value := .Values.settings }}
{{- if not (hasKey $secrets $setting) }}
{{- $_ := set $settings $setting $value }}
{{- end }}
{{- end }}
{{- /* YAML reads 0770 as the number 504. A mode that is written without the zero is at least 600. */}}
{{- if and (kindIs "float64" $settings.unixsocketperm) (lt (int $settings.unixsocketperm) 512) }}
{{- $_ := set $settings "unixsocketperm" (printf "%o" (int $settings.unixsocketperm)) }}
{{- end }}
{{- $adminPort := int (index $settings "admin-port") }}
{{- $probe := dict "tcpSocket" (dict "port" (ternary "admin" "redis" (gt $adminPort 0))) }}
{{- if and $adminPort (eq (include "larder.value" (index $settings "metrics-without-password")) "yes") }}
{{- $probe = dict "httpGet" (dict "path" "/health/live" "port" "admin") }}
{{- end }}
{{- /* The variables that come from secrets: the setting, the secret and its key. */}}
{{- $variables := dict "requirepass" (list (include "larder.secret" .) "password") }}
{{- if $isCluster }}
{{- $_ := set $variables "cluster-secret" (list (include "larder.secret" .) "cluster-secret") }}
{{- end }}
{{- range $setting, $value := omit $secrets "user" }}
{{- $_ := set $variables $setting (list (printf "%s-settings" $name) $setting) }}
{{- end }}
{{- /* The volumes with files: their name, folder and source. */}}
{{- $mounts := list }}
{{- range $folder, $source := .Values.files }}
{{- $mounts = append $mounts (list (printf "files-%s" $folder) (printf "/etc/larder/%s" $folder) $source) }}
{{- end }}
{{- if $tls }}
{{- $mounts = append $mounts (list "tls" "/run/larder/tls" (dict "secret" $tls)) }}
{{- end }}
{{- if hasKey $secrets "user" }}
{{- $mounts = append $mounts (list "settings" "/run/larder/settings" (dict "secret" (printf "%s-settings" $name))) }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if ne $isCluster (gt (int .spec.replicas) 1) }}
{{- fail "a single node cannot become a cluster or the reverse, as its keys would be lost: install another release, and copy the keys with larder import" }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $nodes }}
  # The cluster begins once most nodes run. Updates still restart one pod at a time, once the last one has its data.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "larder.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "larder.labels" . | nindent 8 }}
      annotations:
        # Nodes read their passwords at the start, so a change must restart them.
        checksum/secrets: {{ list .Values.auth.password $secrets | toJson | sha256sum | trunc 8 | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if $isCluster }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "larder.selector" . | nindent 14 }}
      {{- end }}
      containers:
        - name: larder
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            {{- if not $tls }}
            - --port=6379
            {{- end }}
            {{- if $isCluster }}
            - --{{ if $tls }}forward-tls-port{{ else }}forward-port{{ end }}=6380
            {{- if (.Values.sentinel).enabled }}
            - --{{ if $tls }}sentinel-tls-port{{ else }}sentinel-port{{ end }}=26379
            - {{ printf "--sentinel-name=%s" (toString (.Values.sentinel.name | default "mymaster")) | quote }}
            {{- end }}
            - --bind=* -::*
            {{- if $tls }}
            - --tls-cluster=yes
            {{- end }}
            - --cluster-announce-ip={{ include "larder.host" (list . "$(POD_NAME)") }}
            - --cluster-replicas={{ .Values.replicas }}
            - --cluster-nodes={{ range $at := until $nodes }}{{ if $at }} {{ end }}{{ include "larder.host" (list $root (printf "%s-%d" $name $at)) }}:6379{{ end }}
            {{- end }}
            {{- range $setting, $value := $settings }}
            {{- range $one := kindIs "slice" $value | ternary $value (list $value) }}
            - {{ printf "--%s=%s" $setting (include "larder.value" $one) | quote }}
            {{- end }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- range $setting, $source := $variables }}
            - name: {{ include "larder.variable" $setting }}
              valueFrom:
                secretKeyRef:
                  name: {{ index $source 0 }}
                  key: {{ index $source 1 }}
            {{- end }}
            {{- if and $isCluster $adminPort }}
            # `larder health` asks this port while the pod still has the cluster's previous password.
            - name: LARDER_ADMIN_PORT
              value: "{{ $adminPort }}"
            {{- end }}
            {{- if hasKey $secrets "user" }}
            - name: LARDER_CONFIG
              value: /run/larder/settings/users.toml
            {{- end }}
            {{- if $tls }}
            # As variables, these also apply to `larder health` and other commands in the pod.
            - name: LARDER_PORT
              value: "0"
            - name: LARDER_TLS_PORT
              value: "6379"
            - name: LARDER_TLS_CERT_FILE
              value: /run/larder/tls/tls.crt
            - name: LARDER_TLS_KEY_FILE
              value: /run/larder/tls/tls.key
            - name: LARDER_TLS_CA_CERT_FILE
              value: /run/larder/tls/ca.crt
            {{- end }}
          ports:
            - name: redis
              containerPort: 6379
            {{- if $isCluster }}
            - name: forward
              containerPort: 6380
            - name: bus
              containerPort: 16379
            {{- end }}
            {{- if (.Values.sentinel).enabled }}
            - name: sentinel
              containerPort: 26379
            {{- end }}
            {{- if $adminPort }}
            - name: admin
              containerPort: {{ $adminPort }}
            {{- end }}
          # A node that loads its data or waits for its cluster is alive: a restart would not help it.
          startupProbe:
            {{- toYaml $probe | nindent 12 }}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            {{- toYaml $probe | nindent 12 }}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Unlike /health/ready, it also waits until a replaced node is removed, so that an update keeps the majority.
          readinessProbe:
            exec:
              command: [larder, health]
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /data
            {{- range $mounts }}
            - name: {{ index . 0 }}
              mountPath: {{ index . 1 }}
              readOnly: true
            {{- end }}
      {{- if or $mounts (not .Values.persistence.enabled) }}
      volumes:
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- range $mounts }}
        - name: {{ index . 0 }}
          {{- with (index . 2).secret }}
          secret:
            secretName: {{ . | quote }}
            # 0440
            defaultMode: 288
          {{- else }}
          configMap:
            name: {{ (index . 2).configMap | quote }}
          {{- end }}
        {{- end }}
      {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}
{{- if $isCluster }}
---
# Nodes of the machines are drained one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "larder.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "larder.selector" . | nindent 6 }}
{{- end }}
