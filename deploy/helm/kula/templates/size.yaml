{{- $name := .Release.Name }}
{{- $replicas := int .Values.replicas }}
{{- $most := int .Values.maxReplicas | default $replicas }}
{{- if lt $most $replicas }}
{{- fail (printf "maxReplicas is %d, fewer than the %d replicas" $most $replicas) }}
{{- end }}
# The size that the nodes' autoscaler brings the cluster to. They read it as a file, so a change restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-size
  labels: {{- include "kula.labels" (list . "node") | nindent 4 }}
data:
  nodes: "{{ $replicas }}-{{ $most }}"
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ $name }}]
    verbs: [get, update]
  # The volume of a node that has handed its data over. The list cannot follow `replicas`, which is lowered before that.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [{{ range $index, $number := untilStep 3 256 1 }}{{ if $index }}, {{ end }}data-{{ $name }}-{{ $number }}{{ end }}]
    verbs: [get, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
