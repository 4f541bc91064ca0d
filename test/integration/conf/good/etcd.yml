# etcd's own file: hyphens, sections of its own, a scalar where Ringpost has a section.
name: 'infra0'
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379,http://[::1]:2379
initial-advertise-peer-urls: http://localhost:2380
advertise-client-urls: http://localhost:2379
initial-cluster-token: 'etcd-cluster'
client-transport-security:
  cert-file: /etc/x.pem
  auto-tls: false
metrics: basic
experimental-watch-progress-notify-interval: 10m
log-level: warn
auto-compaction-retention: "1"
experimental-initial-corrupt-check: true
