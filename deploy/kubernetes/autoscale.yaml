# The rights of the autoscaler. autoscale.patch.yaml gives them to the pods: see "Autoscaling" in deploy/README.md.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kula-autoscale
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kula-autoscale
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [kula]
    verbs: [get, update]
  # The volumes of the pods that may leave: those beyond autoscale.min_nodes, up to autoscale.max_nodes.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [data-kula-3, data-kula-4, data-kula-5, data-kula-6, data-kula-7, data-kula-8]
    verbs: [get, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kula-autoscale
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: kula-autoscale}
subjects:
  - {kind: ServiceAccount, name: kula-autoscale}
