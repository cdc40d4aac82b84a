{{- $labels := include "kula.labels" (list . "node") }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: peer, port: 7000}
    - {name: https, port: 7080}
    - {name: cql, port: 9042}
---
# The address for clients, which leads only to nodes that can serve.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-clients
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: https, port: 7080}
    - {name: cql, port: 9042}
