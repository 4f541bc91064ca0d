# SPDX-License-Identifier: Apache-2.0
# docs/how-to/kubernetes.md is the guide to this chart.

image:
  # Required: the repository to which you have pushed the image of tools/packaging/Containerfile.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets with credentials for the registry.
  pullSecrets: []

# The number of nodes. Three survive the loss of one, and five survive the loss of two.
# If you raise the number, the new pods join the cluster by themselves.
replicas: 3

# The DNS domain of the Kubernetes cluster. It is part of the peer URLs, so it cannot change after the installation.
clusterDomain: cluster.local
# The address on which the pods listen. Use "[::]" if the pods have only IPv6 addresses.
listenAddress: 0.0.0.0

# The names of Secrets that you have created in the release's namespace.
secrets:
  # Required. The key `secret` has at least 32 bytes, with which the nodes authenticate each other.
  cluster: ""
  # Required unless allowUnauthenticated is true. Turns authentication on.
  # The key `password` has the password of the user root.
  rootPassword: ""
  # The keys `username` (prometheus) and `password` (at least 16 bytes) have the login for the nodes' /metrics.
  # If empty, the chart creates the Secret NAME-metrics. Set this value if your tool only renders the chart, as Argo CD does,
  # because each rendering would choose another password.
  metricsLogin: ""
  # Turns TLS on for etcd clients and NATS clients. The keys are tls.crt and tls.key.
  # Front doors also need the key ca.crt, and a certificate that names the Service, as in ringpost.NAMESPACE.svc.
  clientTLS: ""
  # Turns TLS on for all traffic between the nodes. The keys are tls.crt, tls.key and ca.crt.
  # The scheme is part of the peer URLs, so decide before the installation.
  peerTLS: ""
  # The URLs of servers, which may have passwords. The key `url` has the value of the option clickhouse_url,
  # postgres.url or store.url.
  clickhouseURL: ""
  postgresURL: ""
  redisURL: ""
  # Required for front doors, unless http.allowWithoutKeys is true. The key `keys.yml` has the API keys.
  httpKeys: ""
  # Required for front doors if authentication is on. The keys `username` and `password` have their login at the nodes.
  httpLogin: ""
  # Makes the front doors serve HTTPS. The keys are tls.crt and tls.key.
  httpTLS: ""
  # Required for front doors with requireClientCertificates. The keys tls.crt and tls.key have their client certificate.
  httpClientTLS: ""
# Runs without authentication, so that every pod that reaches the ports can use every queue.
allowUnauthenticated: false
# Whether every client needs a certificate from the CA in the key ca.crt of secrets.clientTLS.
requireClientCertificates: false

# Further options of ringpostd, as in its configuration file. The chart refuses the options that it sets itself.
# These options become an annotation of the pods, so the chart also refuses a URL with a password.
config: {}

# Each pod has one volume for the Raft log and the queues on disk.
storage:
  size: 10Gi
  # The default is the cluster's default StorageClass.
  className: ""

# If you add limits.memory, the node derives its memory budgets from that limit.
resources:
  requests:
    cpu: "1"
    memory: 2Gi

# After SIGTERM, a node waits this long until a stop is safe, and as long again until its queues have moved.
# A transfer that progresses continues for up to 60 s, even if this value is lower.
stopGraceSeconds: 60
# A node may take this long to read its volume before Kubernetes restarts the node.
startupSeconds: 600

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}

# The front doors for HTTP clients, which docs/how-to/http-servers.md explains.
# They share the nodes' image, nodeSelector, tolerations and priorityClassName.
http:
  # Run at least two, so that the loss of one leaves the Service up.
  replicas: 0
  # The entries of the file of --models, such as {name: org/large, queue: chat}. A change restarts no pod.
  models: []
  # The queues to serve under /q/ and /jobs/, with every path of their servers.
  queues: []
  # Serves everybody who reaches the front doors.
  allowWithoutKeys: false
  # The DNS names by which clients reach the front doors, besides those of the Service. Other names are refused.
  # With API keys and an empty list, the front doors accept any name.
  hosts: []
  # Further options of `ringpost-http serve`, such as --timeout=30m.
  args: []
  # A stopping front door has this long to finish its requests. Keep the value a minute above --timeout.
  stopGraceSeconds: 660
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
  service:
    type: ClusterIP
    annotations: {}
  podAnnotations: {}
  podLabels: {}

# Lets the Prometheus Operator scrape the nodes, the front doors and the relays.
podMonitor:
  enabled: false
  # The labels by which your Prometheus selects its PodMonitors, such as {release: kube-prometheus-stack}.
  labels: {}

# A device that carries the messages between the nodes. Without a device, the nodes use the pod network.
dpdk:
  # The resource of a device plugin, such as example.com/sriov_vfio. Each pod gets one device.
  resourceName: ""
  # The device as in the option ports[].device. The default is the PCI address that the SR-IOV device plugin provides.
  device: ""
  # The address of each pod's device with the prefix length, in the order of the ordinals.
  # A change of this list restarts the pods. The list may have spare addresses for later pods.
  addresses: []
  # Further options of the port, such as {mtu: 9000}.
  port: {}
  # The hugepages of each pod. Without an amount, the node uses ordinary pages.
  hugepages:
    size: 2Mi
    amount: 1Gi
  # vfio-pci needs IPC_LOCK. Add NET_ADMIN and NET_RAW for mlx5 and af_packet.
  capabilities: [IPC_LOCK]

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
# The default prefers a different Kubernetes node for each pod.
affinity: {}
