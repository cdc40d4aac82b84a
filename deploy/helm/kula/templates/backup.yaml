{{- if .Values.backup.enabled }}
{{- $name := .Release.Name }}
{{- $backup := .Values.backup }}
{{- $secret := $backup.secret | default (print $name "-backup") }}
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
          labels: {{- include "kula.labels" (list . "backup") | nindent 12 }}
        spec:
          {{- include "kula.pod" . | nindent 10 }}
          serviceAccountName: {{ $name }}-backup
          restartPolicy: Never
          # The image has no shell, so the steps that must succeed first are init containers.
          initContainers:
            - name: certificate
              {{- include "kula.request" (list . "own") | nindent 14 }}
            - name: create
              {{- include "kula.container" . | nindent 14 }}
              args: {{ concat (list "backup" "create" "--to=$(STORE)" (print "--at=https://" $name "-clients:7080") "--certs=/own/certs") $backup.options | toJson }}
              envFrom: [{secretRef: {name: {{ quote $secret }}}}]
              volumeMounts: [{name: own, mountPath: /own, readOnly: true}]
          containers:
            - name: prune
              {{- include "kula.container" . | nindent 14 }}
              args: {{ concat (list "backup" "prune" "--from=$(STORE)" (print "--keep-last=" (int $backup.keepLast)) (print "--keep-within=" $backup.keepWithin) (print "--at=https://" $name "-clients:7080") "--certs=/own/certs") $backup.options | toJson }}
              envFrom: [{secretRef: {name: {{ quote $secret }}}}]
              volumeMounts: [{name: own, mountPath: /own, readOnly: true}]
          volumes:
            {{- include "kula.caVolume" . | nindent 12 }}
            - name: own
              emptyDir: {medium: Memory, sizeLimit: 1Mi}
{{- end }}
