# docs/operate/kubernetes.md explains the chart. The StatefulSet and its pods are named after the release.

image:
  repository: kula
  # The chart's version unless given.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of secrets.
  pullSecrets: []

# The route of the readiness probe. By default /healthz/replica.
readinessPath: ""

# The number of nodes, at least 3. After a change the cluster adds or decommissions nodes by itself, and no other pod restarts.
replicas: 3
# Above `replicas`, the autoscaler chooses a size between the two by the load. 0 keeps the size fixed.
maxReplicas: 0

# Neither name can change after the installation.
clusterName: kula
datacenter: dc1

# A node takes its threads and its memory from the requests.
resources:
  requests:
    cpu: "2"
    memory: 4Gi
# For the containers that handle certificates, restart nodes or set the archive. Requests and limits of 100m and 128Mi unless given.
smallResources: {}

racks:
  # A pod's zone is its rack. Kubernetes tells a pod its zone from 1.35 on; before that, all nodes are in one rack.
  byZone: true
  # DoNotSchedule keeps a pod pending rather than let the zones become uneven.
  whenUneven: ScheduleAnyway
  # No two nodes share a machine. Turn it off only for a trial.
  onePerMachine: true

# Kubernetes does not let either change after the installation.
storage:
  size: 100Gi
  # The cluster's default class unless given.
  className: ""

tls:
  # A secret with the ca.crt and ca.key of `kula cert init`. RELEASE-ca unless given.
  caSecret: ""
  # Certificates are renewed after half of this time.
  validFor: 90d
  # Further hosts in each node's certificate, such as a load balancer's. {pod} stands for the pod's name.
  extraHosts: []

encryption:
  # A secret whose entry master.key is the master key. With it, new volumes are encrypted (docs/operate/master-key.md).
  secret: ""
  # During a change of the key, the secret with the old one.
  previousSecret: ""
  # Lets pods with unencrypted volumes run beside encrypted ones, and join them.
  allowPlain: false
  # Before its node starts, each pod encrypts a volume that is unencrypted, and gives one of previousSecret a new directory key.
  # The volume must be less than half full (docs/operate/encryption.md).
  convert: false

audit:
  # Each line of the audit also goes to the container's standard output, for a collector of logs (docs/operate/audit.md).
  stdout: false

# Further settings of docs/reference/settings.md, such as `log: {level: debug}`. A change restarts the pods one by one.
settings: {}

backup:
  enabled: false
  # A secret with STORE, KULA_BACKUP_PASSPHRASE and the store's credentials. RELEASE-backup unless given.
  secret: ""
  # s3://BUCKET/PATH, az://CONTAINER/PATH, gs://BUCKET/PATH or file:///PATH. The secret's STORE unless given.
  store: ""
  # aws, azure or google: the pods use their workload identity instead of keys. See serviceAccountAnnotations.
  identity: ""
  schedule: "0 2 * * *"
  keepLast: 7
  keepWithin: 14d
  # A follower for restores to a time (docs/operate/point-in-time.md), and the keyspaces that it archives; all unless given.
  follow: false
  keyspaces: []
  # Further options of `kula backup create`, `prune` and `follow`, such as --store-timeout=10m.
  options: []
  # For the job and for the follower. Unless given, each requests 100m and 256Mi, and the follower is limited to 512Mi.
  # If the nodes have a limit on CPU, both get one of 1 CPU. If they have one on memory, the job gets one of 2Gi.
  resources: {}
  followResources: {}
  # For the pods of both.
  podAnnotations: {}

rollout:
  # A pod that restarts the nodes only when the cluster can spare them. Without it, Kubernetes restarts them
  # by itself, and `kubectl rollout status` works for the StatefulSet.
  enabled: true

monitoring:
  # A PodMonitor and a PrometheusRule, for the Prometheus operator.
  enabled: false
  # A secret with the ca.crt, client.crt and client.key of a role with MONITOR. RELEASE-prometheus unless given.
  secret: ""
  # Labels by which your Prometheus selects both.
  labels: {}
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard: false

clusterDomain: cluster.local
nodeSelector: {}
tolerations: []
# For the nodes.
podAnnotations: {}
# For all pods.
podLabels: {}
# For the accounts of the nodes and of the backup, which both reach the backup store.
serviceAccountAnnotations: {}
priorityClassName: ""

# Each replaces the chart's own context as a whole. Unless given, pods run as the user 65532, and containers without privileges.
podSecurityContext: {}
securityContext: {}

# For all that reaches the backup store: the nodes, the job and the follower. The items are those of a pod's specification.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
