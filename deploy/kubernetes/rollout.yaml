# Restarts outdated nodes whenever the cluster can spare them (docs/operate/restarts.md).
# The pod acts only once the StatefulSet has the update strategy OnDelete: see "Kubernetes" in deploy/README.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kula-rollout
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: kula-rollout}
  template:
    metadata:
      labels: {app.kubernetes.io/name: kula-rollout}
    spec:
      serviceAccountName: kula-rollout
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: rollout
          image: kula:0.6.0
          args: [rollout, kula, --at, "https://kula:7080", --certs, /certs]
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: certs, mountPath: /certs, readOnly: true}]
      volumes:
        # The certificate of a role with MONITOR. Pods that are down are updated without it.
        - name: certs
          secret: {secretName: kula-rollout-certs, optional: true, defaultMode: 288} # 0440
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kula-rollout
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kula-rollout
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [kula], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  # A cluster of more than nine nodes needs their names here.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [kula-0, kula-1, kula-2, kula-3, kula-4, kula-5, kula-6, kula-7, kula-8]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kula-rollout
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: kula-rollout}
subjects:
  - {kind: ServiceAccount, name: kula-rollout}
