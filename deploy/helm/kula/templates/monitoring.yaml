{{- $name := .Release.Name }}
{{- $labels := include "kula.labels" (list . "node") | fromYaml }}
{{- if .Values.monitoring.enabled }}
{{- $secret := .Values.monitoring.secret | default (print $name "-prometheus") }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ merge (dict) $labels .Values.monitoring.labels | toJson }}
spec:
  # The alerts select job="kula".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{ toJson $labels }}
  podMetricsEndpoints:
    - port: https
      scheme: https
      # A pod's address changes with each restart, and its name does not.
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
      tlsConfig:
        serverName: {{ $name }}-clients
        ca: {secret: {name: {{ quote $secret }}, key: ca.crt}}
        cert: {secret: {name: {{ quote $secret }}, key: client.crt}}
        keySecret: {name: {{ quote $secret }}, key: client.key}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ merge (dict) $labels .Values.monitoring.labels | toJson }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels: {{ merge (dict "grafana_dashboard" "1") $labels | toJson }}
data:
  kula.json: {{ .Files.Get "files/kula.json" | toJson }}
{{- end }}
