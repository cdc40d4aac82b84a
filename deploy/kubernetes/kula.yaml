# Three nodes with TLS and roles. deploy/README.md tells how the image and the secret are made.
apiVersion: v1
kind: Service
metadata:
  name: kula
  labels: {app.kubernetes.io/name: kula}
spec:
  clusterIP: None
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: kula}
  ports:
    - {name: peer, port: 7000}
    - {name: https, port: 7080}
    - {name: cql, port: 9042}
---
# The address for clients, which leads only to nodes that can serve.
apiVersion: v1
kind: Service
metadata:
  name: kula-clients
  labels: {app.kubernetes.io/name: kula}
spec:
  selector: {app.kubernetes.io/name: kula}
  ports:
    - {name: https, port: 7080}
    - {name: cql, port: 9042}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kula
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: kula}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kula
spec:
  serviceName: kula
  replicas: 3
  # No node is ready until all three have founded the cluster.
  podManagementPolicy: Parallel
  # Peers find a restarted pod only after the DNS cache, usually of 30 s, has dropped its old address.
  minReadySeconds: 45
  # The default update strategy stops a pod even while another is down. rollout.yaml prevents that.
  selector:
    matchLabels: {app.kubernetes.io/name: kula}
  template:
    metadata:
      labels: {app.kubernetes.io/name: kula}
    spec:
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: kula}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: kula}
      containers:
        - name: kula
          image: kula:0.6.0
          args: [node, --expect, "3", --seed, "kula-0.kula:7000", --seed, "kula-1.kula:7000", --seed, "kula-2.kula:7000"]
          env:
            - name: KULA_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: KULA_LISTEN_ADDRESS
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Kubernetes copies this label from the pod's machine since 1.35. Without it all nodes are in one rack.
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: KULA_NODE_RACK, value: "zone-$(ZONE)"}
            - {name: KULA_LISTEN_ADVERTISE, value: "$(KULA_NODE_NAME).kula"}
            # A pod sees all cores of its machine. Threads, shards and the autoscaler follow its request instead.
            - name: KULA_NODE_THREADS
              valueFrom: {resourceFieldRef: {resource: requests.cpu}}
            - name: KULA_NODE_MEMORY
              valueFrom: {resourceFieldRef: {resource: requests.memory}}
            - {name: KULA_NODE_DATA, value: /data/kula}
            - {name: KULA_TLS_CERTS, value: "/certs/$(KULA_NODE_NAME)"}
            - {name: KULA_AUTH_ROLES, value: "true"}
          ports:
            - {name: peer, containerPort: 7000}
            - {name: https, containerPort: 7080}
            - {name: cql, containerPort: 9042}
          # A node that cannot serve, or does not count as a replica, leaves the service kula-clients and holds up evictions.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz/replica}
            periodSeconds: 2
            timeoutSeconds: 2
          # The port answers while a long log is replayed, so no startup probe is needed.
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz/live}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # The pod leaves its service first. SIGTERM then lets the node finish its requests; it stays a member.
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: "2", memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        - name: certs
          secret:
            secretName: kula-certs
            defaultMode: 288 # 0440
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
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
