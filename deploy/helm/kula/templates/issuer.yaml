{{- $name := .Release.Name }}
{{- $labels := include "kula.labels" (list . "issuer") }}
# The only pod with the CA's key. It signs the key of each pod for that pod's name, and needs no rights in Kubernetes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-issuer
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-issuer
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: issuer, port: 7443}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-issuer
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- include "kula.podLabels" (list . "issuer") | nindent 8 }}
    spec:
      {{- include "kula.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-issuer
      containers:
        - name: issuer
          {{- include "kula.container" . | nindent 10 }}
          args:
            - cert
            - serve
            - --certs=/ca
            - {{ print "--valid-for=" .Values.tls.validFor | quote }}
            - --listen=0.0.0.0:7443
            - --own-host={{ $name }}-issuer
            - --own-directory=/own/certs
            - --statefulset={{ $name }}
            {{- range $host := list (print "{pod}." $name) (print $name "-clients") }}
            {{- range list "" (print "." $.Release.Namespace) (print "." $.Release.Namespace ".svc") (print "." $.Release.Namespace ".svc." $.Values.clusterDomain) }}
            - {{ print "--host=" $host . | quote }}
            {{- end }}
            {{- end }}
            # The names of `kubectl port-forward`.
            - --host=localhost
            - --host=127.0.0.1
            {{- range .Values.tls.extraHosts }}
            - {{ print "--host=" . | quote }}
            {{- end }}
            - --client={{ $name }}-rollout=operator
            {{- if .Values.backup.enabled }}
            - --client={{ $name }}-backup=operator
            {{- end }}
          ports:
            - {name: issuer, containerPort: 7443}
          readinessProbe:
            tcpSocket: {port: issuer}
            periodSeconds: 2
          {{- include "kula.smallResources" . | nindent 10 }}
          volumeMounts:
            - {name: ca, mountPath: /ca, readOnly: true}
            - {name: own, mountPath: /own}
      volumes:
        - name: ca
          secret:
            secretName: {{ include "kula.caSecret" . | quote }}
            defaultMode: 288 # 0440
        - name: own
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
