{{- if .Values.backup.follow }}
{{- if not .Values.backup.enabled }}
{{- fail "backup.follow needs backup.enabled, because a restore to a time begins at a backup" }}
{{- end }}
{{- $name := .Release.Name }}
{{- $backup := .Values.backup }}
{{- $cluster := list (print "--at=https://" $name "-clients:7080") "--certs=/own/certs" }}
{{- $scope := list }}
{{- range $backup.keyspaces }}
{{- $scope = append $scope (print "--keyspace=" .) }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-follow
  labels: {{- include "kula.labels" (list . "follow") | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- include "kula.labels" (list . "follow") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "kula.podLabels" (list . "follow") | nindent 8 }}
      {{- with $backup.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "kula.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-backup
      initContainers:
        - name: certificate
          {{- include "kula.request" (list . "own") | nindent 10 }}
        - name: archive
          {{- include "kula.container" . | nindent 10 }}
          args: {{ concat (list "backup" "archive") ($scope | default (list "--all")) $cluster | toJson }}
          {{- include "kula.smallResources" . | nindent 10 }}
          volumeMounts: [{name: own, mountPath: /own, readOnly: true}]
      containers:
        # It ends when its certificate is refused, and reads the renewed one at its next start.
        - name: follow
          {{- include "kula.backupCommand" (list . "follow" "--to=$(STORE)") | nindent 10 }}
          {{- include "kula.backupResources" (list . $backup.followResources (dict "memory" "512Mi")) | nindent 10 }}
        - name: renewal
          {{- include "kula.request" (list . "own" "--renew") | nindent 10 }}
      volumes:
        {{- include "kula.caVolume" . | nindent 8 }}
        - name: own
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        {{- include "kula.items" .Values.extraVolumes | indent 8 }}
{{- end }}
