{{/* The labels that select the pods of one component. Takes (list $ COMPONENT). */}}
{{- define "kula.labels" -}}
app.kubernetes.io/name: {{ eq (last .) "node" | ternary "kula" (print "kula-" (last .)) }}
app.kubernetes.io/instance: {{ (first .).Release.Name }}
{{- end }}

{{- define "kula.caSecret" -}}
{{ .Values.tls.caSecret | default (print .Release.Name "-ca") }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "kula.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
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
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Limits equal requests, so that these containers do not lower a pod's quality of service. */}}
{{- define "kula.smallResources" -}}
resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {cpu: 100m, memory: 128Mi}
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

{{/* Enters nested settings, which `--set settings.log.level=debug` makes, under dotted keys. Takes (list TARGET PREFIX SETTINGS). */}}
{{- define "kula.flatten" -}}
{{- $target := first . }}
{{- $prefix := index . 1 }}
{{- range $key, $value := last . }}
{{- if kindIs "map" $value }}
{{- include "kula.flatten" (list $target (print $prefix $key ".") $value) }}
{{- else }}
{{- $_ := set $target (print $prefix $key) $value }}
{{- end }}
{{- end }}
{{- end }}
