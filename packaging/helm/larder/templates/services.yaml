# For clients without cluster support: a cluster looks like a single server.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "larder.name" . }}
  labels: {{- include "larder.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "larder.selector" . | nindent 4 }}
  ports:
    - name: redis
      port: {{ .Values.service.port }}
      targetPort: {{ if gt (int .Values.nodes) 1 }}forward{{ else }}redis{{ end }}
    {{- if (.Values.sentinel).enabled }}
    - name: sentinel
      port: 26379
      targetPort: sentinel
    {{- end }}
---
# Gives each pod a name, also before it is ready. Clients with cluster support connect to port 6379 of it.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "larder.name" . }}-nodes
  labels: {{- include "larder.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "larder.selector" . | nindent 4 }}
  ports:
    - name: redis
      port: 6379
    {{- if gt (int .Values.nodes) 1 }}
    - name: bus
      port: 16379
    {{- end }}
    {{- if (.Values.sentinel).enabled }}
    - name: forward
      port: 6380
    - name: sentinel
      port: 26379
    {{- end }}
