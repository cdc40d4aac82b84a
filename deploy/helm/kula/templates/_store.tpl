{{/* What the nodes, the backup job and the follower need to reach the backup store. */}}

{{/* The items of extraEnv. A proxy cannot reach the cluster's own service, so NO_PROXY gains that name. */}}
{{- define "kula.extraEnv" -}}
{{- $direct := print .Release.Name "-clients" }}
{{- $names := list }}
{{- range .Values.extraEnv }}
{{- if or (eq .name "ZONE") (and (hasPrefix "KULA_" .name) (not (hasPrefix "KULA_BACKUP_" .name))) }}
{{- fail (printf "extraEnv: %s could replace a variable of the chart; put a node's settings into `settings`" .name) }}
{{- end }}
{{- $names = append $names (upper .name) }}
{{- if and (eq (upper .name) "NO_PROXY") (not .valueFrom) }}
- {{ dict "name" .name "value" (list .value $direct | compact | join ",") | toJson }}
{{- else }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- if and (or (has "HTTPS_PROXY" $names) (has "HTTP_PROXY" $names) (has "ALL_PROXY" $names)) (not (has "NO_PROXY" $names)) }}
- {name: NO_PROXY, value: {{ $direct }}}
{{- end }}
{{- end }}

{{/* A container that runs `kula backup` on the store. Takes (list $ ARGUMENT..). */}}
{{- define "kula.backupCommand" -}}
{{- $root := first . }}
{{- $backup := $root.Values.backup }}
{{- $options := $backup.options | default list }}
{{- with $backup.identity }}
{{- $scheme := get (dict "aws" "s3://" "azure" "az://" "google" "gs://") . }}
{{- if and $backup.store (not (hasPrefix $scheme $backup.store)) }}
{{- fail (printf "backup.identity is %s, so backup.store must begin with %s" . $scheme) }}
{{- end }}
{{- $flag := get (dict "aws" "--aws-role" "azure" "--azure-identity" "google" "--google-identity") . }}
{{- $options = append (without $options $flag) $flag }}
{{- end -}}
{{ include "kula.container" $root }}
args: {{ concat (list "backup") (rest .) (list (print "--at=https://" $root.Release.Name "-clients:7080") "--certs=/own/certs") $options | toJson }}
envFrom: [{secretRef: {name: {{ $backup.secret | default (print $root.Release.Name "-backup") | quote }}}}]
{{- if or $backup.store $root.Values.extraEnv }}
env:
  {{- with $backup.store }}
  - {name: STORE, value: {{ replace "$" "$$" . | quote }}}
  {{- end }}
  {{- include "kula.extraEnv" $root | indent 2 }}
{{- end }}
volumeMounts:
  - {name: own, mountPath: /own, readOnly: true}
  {{- include "kula.items" $root.Values.extraVolumeMounts | indent 2 }}
{{- end }}

{{/*
The resources of such a container. Takes (list $ GIVEN LIMITS).
A quota that demands a limit of the nodes demands it of all pods, so the default has each limit that the nodes have.
*/}}
{{- define "kula.backupResources" -}}
{{- $ofNodes := (first .).Values.resources.limits | default dict }}
{{- $limits := last . }}
{{- range $key, $limit := dict "cpu" "1" "memory" "2Gi" }}
{{- if hasKey $ofNodes $key }}
{{- $limits = merge $limits (dict $key $limit) }}
{{- end }}
{{- end }}
{{- $default := dict "requests" (dict "cpu" "100m" "memory" "256Mi") }}
{{- if $limits }}
{{- $_ := set $default "limits" $limits }}
{{- end -}}
resources: {{ index . 1 | default $default | toJson }}
{{- end }}
