{{- if .Values.rollout.enabled }}
{{- $name := .Release.Name }}
{{- $labels := include "kula.labels" (list . "rollout") }}
{{- $container := include "kula.container" . | fromYaml }}
{{- /* The nodes may run a release that has no `kula rollout`. */}}
{{- if regexMatch "^v?0\\.[0-3]\\." (toString .Values.image.tag) }}
{{- $_ := set $container "image" (print .Values.image.repository ":" .Chart.AppVersion) }}
{{- end }}
# Restarts outdated nodes whenever the cluster can spare them (docs/operate/restarts.md).
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-rollout
  labels: {{- $labels | nindent 4 }}
spec:
  # Each change of the nodes replaces this pod, which is ready once they are updated. So `helm --wait` waits for them.
  strategy: {type: Recreate}
  progressDeadlineSeconds: 86400
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- include "kula.podLabels" (list . "rollout") | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: rollout
        checksum/nodes: {{ include (print .Template.BasePath "/statefulset.yaml") . | sha256sum | quote }}
    spec:
      {{- include "kula.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-rollout
      # No init container waits for the certificate, because pods that are down must be updated without the issuer too.
      containers:
        - name: rollout
          {{- toYaml $container | nindent 10 }}
          args: [rollout, {{ $name }}, "--at=https://{{ $name }}:7080", --certs=/own/certs]
          startupProbe:
            exec: {command: [/kula, rollout, {{ $name }}, --check]}
            # Helm applies the StatefulSet just after the Deployments.
            initialDelaySeconds: 10
            periodSeconds: 5
            timeoutSeconds: 15
            failureThreshold: 1000000
          {{- include "kula.smallResources" . | nindent 10 }}
          volumeMounts: [{name: own, mountPath: /own, readOnly: true}]
        - name: renewal
          {{- include "kula.request" (list . "own" "--renew") | nindent 10 }}
      volumes:
        {{- include "kula.caVolume" . | nindent 8 }}
        - name: own
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-rollout
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-rollout
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ range until 256 }}{{ if . }}, {{ end }}{{ $name }}-{{ . }}{{ end }}]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-rollout
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-rollout}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-rollout, namespace: {{ quote .Release.Namespace }}}
{{- end }}
