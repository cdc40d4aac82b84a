# Turns the autoscaler on in the StatefulSet of kula.yaml. For `kubectl patch`: see "Autoscaling" in deploy/README.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kula
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: kula}
  template:
    spec:
      serviceAccountName: kula-autoscale
      automountServiceAccountToken: true
      containers:
        - name: kula
          env:
            - {name: KULA_AUTOSCALE_PROVISIONER, value: kubernetes}
            - {name: KULA_AUTOSCALE_MIN_NODES, value: "3"}
            # Each further pod needs its certificate below, and its volume in the Role of autoscale.yaml.
            - {name: KULA_AUTOSCALE_MAX_NODES, value: "9"}
      volumes:
        - name: certs
          secret:
            items:
              - {key: ca.crt, path: kula-0/ca.crt}
              - {key: kula-0.crt, path: kula-0/node.crt}
              - {key: kula-0.key, path: kula-0/node.key}
              - {key: ca.crt, path: kula-1/ca.crt}
              - {key: kula-1.crt, path: kula-1/node.crt}
              - {key: kula-1.key, path: kula-1/node.key}
              - {key: ca.crt, path: kula-2/ca.crt}
              - {key: kula-2.crt, path: kula-2/node.crt}
              - {key: kula-2.key, path: kula-2/node.key}
              - {key: ca.crt, path: kula-3/ca.crt}
              - {key: kula-3.crt, path: kula-3/node.crt}
              - {key: kula-3.key, path: kula-3/node.key}
              - {key: ca.crt, path: kula-4/ca.crt}
              - {key: kula-4.crt, path: kula-4/node.crt}
              - {key: kula-4.key, path: kula-4/node.key}
              - {key: ca.crt, path: kula-5/ca.crt}
              - {key: kula-5.crt, path: kula-5/node.crt}
              - {key: kula-5.key, path: kula-5/node.key}
              - {key: ca.crt, path: kula-6/ca.crt}
              - {key: kula-6.crt, path: kula-6/node.crt}
              - {key: kula-6.key, path: kula-6/node.key}
              - {key: ca.crt, path: kula-7/ca.crt}
              - {key: kula-7.crt, path: kula-7/node.crt}
              - {key: kula-7.key, path: kula-7/node.key}
              - {key: ca.crt, path: kula-8/ca.crt}
              - {key: kula-8.crt, path: kula-8/node.crt}
              - {key: kula-8.key, path: kula-8/node.key}
