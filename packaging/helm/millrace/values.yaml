# The number of brokers. Broker N runs in pod N. Decommission the last brokers before you lower it.
replicas: 3

image:
  # No public image exists: build one and push it to your registry.
  repository: localhost/millrace
  # The chart's appVersion by default.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Configuration keys of every broker, such as `num.partitions: 6`. A change restarts the brokers one after the other.
config: {}
# Further environment variables of every broker, as in a container's specification.
env: []

storage:
  size: 20Gi
  # The cluster's default class if empty.
  className: ""

security:
  # A Secret with a broker's folder from `millrace secure`. It switches on TLS, logins and ACLs.
  brokerSecret: ""
  # A Secret with the folder `clients`, with which the check before an upgrade logs in.
  clientSecret: ""
  # The file in that Secret with the settings of a user who may describe the cluster.
  clientFile: admin.properties

# Opens the console to the whole cluster network without a login. Only for development.
dev: false

resources:
  requests:
    cpu: 500m
    memory: 1Gi

clusterDomain: cluster.local
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
# By default the brokers prefer different nodes.
affinity: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 9092
  runAsGroup: 9092
  fsGroup: 9092
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
