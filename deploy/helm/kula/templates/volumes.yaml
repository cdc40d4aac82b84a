{{- /* Kubernetes may accept a StatefulSet with a wrong mount, and find the fault only after it has stopped a node. */}}
{{- $names := list }}
{{- range .Values.extraVolumes }}
{{- if has .name (concat $names (list "ca" "data" "own" "size")) }}
{{- fail (printf "extraVolumes: the name %s is taken" .name) }}
{{- end }}
{{- $names = append $names .name }}
{{- end }}
{{- $paths := list "/data" "/own" "/size" }}
{{- range .Values.extraVolumeMounts }}
{{- if not (has .name $names) }}
{{- fail (printf "extraVolumeMounts: extraVolumes has no %s" .name) }}
{{- end }}
{{- if has (clean .mountPath) $paths }}
{{- fail (printf "extraVolumeMounts: the path %s is taken" .mountPath) }}
{{- end }}
{{- $paths = append $paths (clean .mountPath) }}
{{- end }}
