{{/* `helm upgrade --reuse-values` leaves out the defaults of newer values, so those stand in the templates. */}}

{{/* The labels that select the pods of one component. Takes (list $ COMPONENT). */}}
{{- define "kula.labels" -}}
app.kubernetes.io/name: {{ eq (last .) "node" | ternary "kula" (print "kula-" (last .)) }}
app.kubernetes.io/instance: {{ (first .).Release.Name }}
{{- end }}

{{/* The labels of a pod. Takes (list $ COMPONENT). */}}
{{- define "kula.podLabels" -}}
{{- $values := (first .).Values }}
{{- $labels := include "kula.labels" . | fromYaml }}
{{- range $key, $value := $values.podLabels }}
{{- if hasKey $labels $key }}
{{- fail (printf "podLabels: the chart selects its pods by %s" $key) }}
{{- end }}
{{- $_ := set $labels $key (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- end }}
{{- if and (eq (toString $values.backup.identity) "azure") (has (last .) (list "node" "backup" "follow")) }}
{{- $_ := set $labels "azure.workload.identity/use" "true" }}
{{- end }}
{{- toYaml $labels }}
{{- end }}

{{/* The items of a list as lines that can follow other items. */}}
{{- define "kula.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "kula.caSecret" -}}
{{ .Values.tls.caSecret | default (print .Release.Name "-ca") }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "kula.pod" -}}
enableServiceLinks: false
{{- with .Values.podSecurityContext }}
securityContext: {{ toJson . }}
{{- else }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "kula.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- with .Values.securityContext }}
securityContext: {{ toJson . }}
{{- else }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
{{- end }}

{{/* Limits equal requests, so that these containers do not lower a pod's quality of service. */}}
{{- define "kula.smallResources" -}}
{{- with .Values.smallResources -}}
resources: {{ toJson . }}
{{- else -}}
resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {cpu: 100m, memory: 128Mi}
{{- end }}
{{- end }}

{{/* A container that gets the pod's certificate into certs/ of a volume. Takes (list $ VOLUME OPTION..). */}}
{{- define "kula.request" -}}
{{- $root := first . }}
{{- $volume := index . 1 -}}
{{ include "kula.container" $root }}
args: [cert, request, --from, "{{ $root.Release.Name }}-issuer:7443", --certs, /ca, --to, /{{ $volume }}/certs{{ range slice . 2 }}, {{ . }}{{ end }}]
{{ include "kula.smallResources" $root }}
volumeMounts:
  - {name: ca, mountPath: /ca, readOnly: true}
  - {name: {{ $volume }}, mountPath: /{{ $volume }}}
{{- end }}

{{/* The CA's certificate without its key. */}}
{{- define "kula.caVolume" -}}
- name: ca
  secret:
    secretName: {{ include "kula.caSecret" . | quote }}
    items: [{key: ca.crt, path: ca.crt}]
{{- end }}

{{/*
Enters settings under dotted keys, as the text that a node reads. Takes (list TARGET PREFIX SETTINGS).
`--set settings.log.level=debug` nests the keys, and YAML reads the word off as false, in a key as in a value.
*/}}
{{- define "kula.flatten" -}}
{{- $target := first . }}
{{- $prefix := index . 1 }}
{{- $booleans := list "audit.stdout" "auth.serve_when_cut_off" "cql.short_pages" "encryption.allow_core_dumps" "encryption.allow_plain" "guardrails.allow_filtering_enabled" "guardrails.allow_filtering_warned" "guardrails.drop_truncate_table_enabled" "guardrails.drop_truncate_table_warned" "guardrails.drop_keyspace_enabled" "guardrails.drop_keyspace_warned" "schema.force_changes" "schema.force_removals" }}
{{- range $key, $value := last . }}
{{- $name := print $prefix (eq $key "false" | ternary "off" $key) }}
{{- if kindIs "map" $value }}
{{- include "kula.flatten" (list $target (print $name ".") $value) }}
{{- else if not (kindIs "invalid" $value) }}
{{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
{{- if kindIs "slice" $value }}
{{- $text = join "," $value }}
{{- else if and (kindIs "bool" $value) (not $value) (not (has $name $booleans)) }}
{{- $text = "off" }}
{{- end }}
{{- $_ := set $target $name $text }}
{{- end }}
{{- end }}
{{- end }}
