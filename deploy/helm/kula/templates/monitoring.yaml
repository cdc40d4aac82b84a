{{- $name := .Release.Name }}
{{- $labels := include "kula.labels" (list . "node") | fromYaml }}
{{- if .Values.monitoring.enabled }}
{{- $secret := .Values.monitoring.secret | default (print $name "-prometheus") }}
{{- $cluster := print .Release.Namespace "/" $name }}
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
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance, action: replace}
        - {replacement: {{ quote $cluster }}, targetLabel: kula_cluster, action: replace}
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
{{- $alerts := .Files.Get "files/alerts.yml" | fromYaml }}
{{- range $alerts.groups }}
{{- range .rules }}
{{- $expression := trim .expr }}
{{- /* A label on the targets would begin all series anew when backups are turned on. */}}
{{- if $.Values.backup.enabled }}
{{- $expression = replace `{kula_backups="on"}` "" $expression }}
{{- end }}
{{- /* Each release brings these rules, so each copy keeps to its own cluster. */}}
{{- $_ := set . "expr" (printf `(%s) and on (kula_cluster) label_replace(vector(1), "kula_cluster", %q, "", "")` $expression $cluster) }}
{{- end }}
{{- end }}
spec: {{- toYaml $alerts | nindent 2 }}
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
