{{- if .Values.backup.enabled }}
{{- $name := .Release.Name }}
{{- $backup := .Values.backup }}
# The issuer gives the pods of this account a superuser's certificate, which a backup needs.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-backup
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- include "kula.labels" (list . "backup") | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 82800 # A stuck run must end before the next one is due.
      template:
        metadata:
          labels: {{- include "kula.podLabels" (list . "backup") | nindent 12 }}
          {{- with $backup.podAnnotations }}
          annotations: {{ toJson . }}
          {{- end }}
        spec:
          {{- include "kula.pod" . | nindent 10 }}
          serviceAccountName: {{ $name }}-backup
          restartPolicy: Never
          # The image has no shell, so the steps that must succeed first are init containers.
          initContainers:
            - name: certificate
              {{- include "kula.request" (list . "own") | nindent 14 }}
            - name: create
              {{- include "kula.backupCommand" (list . "create" "--to=$(STORE)") | nindent 14 }}
              {{- include "kula.backupResources" (list . $backup.resources dict) | nindent 14 }}
          containers:
            - name: prune
              {{- include "kula.backupCommand" (list . "prune" "--from=$(STORE)" (print "--keep-last=" (int $backup.keepLast)) (print "--keep-within=" $backup.keepWithin)) | nindent 14 }}
              {{- include "kula.backupResources" (list . $backup.resources dict) | nindent 14 }}
          volumes:
            {{- include "kula.caVolume" . | nindent 12 }}
            - name: own
              emptyDir: {medium: Memory, sizeLimit: 1Mi}
            {{- include "kula.items" .Values.extraVolumes | indent 12 }}
{{- end }}
