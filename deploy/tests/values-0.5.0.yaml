# The chart's defaults in release 0.5.0.
image:
  repository: kula
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
readinessPath: ""
replicas: 3
maxReplicas: 0
clusterName: kula
datacenter: dc1
resources:
  requests:
    cpu: "2"
    memory: 4Gi
smallResources: {}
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
encryption:
  secret: ""
  previousSecret: ""
  allowPlain: false
  convert: false
audit:
  stdout: false
settings: {}
backup:
  enabled: false
  secret: ""
  store: ""
  identity: ""
  schedule: "0 2 * * *"
  keepLast: 7
  keepWithin: 14d
  follow: false
  keyspaces: []
  options: []
  resources: {}
  followResources: {}
  podAnnotations: {}
rollout:
  enabled: true
monitoring:
  enabled: false
  secret: ""
  labels: {}
  dashboard: false
clusterDomain: cluster.local
nodeSelector: {}
tolerations: []
podAnnotations: {}
podLabels: {}
serviceAccountAnnotations: {}
priorityClassName: ""
podSecurityContext: {}
securityContext: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
