# The chart's defaults in release 0.3.0.
image:
  repository: kula
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
replicas: 3
maxReplicas: 0
clusterName: kula
datacenter: dc1
resources:
  requests:
    cpu: "2"
    memory: 4Gi
racks:
  byZone: true
  whenUneven: ScheduleAnyway
  onePerMachine: true
storage:
  size: 100Gi
  className: ""
tls:
  caSecret: ""
  validFor: 90d
  extraHosts: []
settings: {}
backup:
  enabled: false
  secret: ""
  schedule: "0 2 * * *"
  keepLast: 7
  keepWithin: 14d
  follow: false
  keyspaces: []
  options: []
monitoring:
  enabled: false
  secret: ""
  labels: {}
  dashboard: false
clusterDomain: cluster.local
nodeSelector: {}
tolerations: []
podAnnotations: {}
serviceAccountAnnotations: {}
priorityClassName: ""
