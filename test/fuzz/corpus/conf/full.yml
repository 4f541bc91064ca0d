# flags: --links-heartbeat-ms 250 --ports-1-mtu=9000 --readonly-prefix /a,/b --readonly-prefix /c --deliver-grpc-fallback=off --ports-2-device net_ring0 --ports-2-ipv4 10.9.0.1/24 --links-tls --term 5 --dpdk-extra-args=--vdev=net_null0,size=64
node: 0123456789abcdef0123456789abcdee
cluster: 11111111-2222-3333-4444-555555555555
name: "Köln \"eins\"\n"
readonly_prefix: [/of-the-file]
initial_advertise_peer_urls: [10.0.0.1:2379, "[fd00::2]:2379"]
log_levels: [queue=debug, tcp=trace]
log_format: json
admin_socket: /run/ringpost/admin.sock
dpdk: {memory_mib: 512, hugepages: on, extra_args: ["--vdev=net_ring1", "-d", "librte_net_memif.so"]}
shards:
  cpus: [0, 1]
  control_cpu: 0
  idle: poll
ports:
  - device: net_memif0,role=server,socket=/tmp/a.sock
    ipv4: 10.1.0.1/24
    gateway: 10.1.0.254
    impair: drop=0.01,reorder=0.05,reorder_us=50
  - device: 0000:01:00.0
    driver_config: drivers-config/ice.yaml
    ipv6: fd00::1/64
    gateway: fe80::1
    rings: 4
    checksum: sw
    tso: off
    rss: yes
links:
  per_peer: 2
  transport: tcp
  secret_file: /etc/ringpost/secret
  previous_secret_file: /etc/ringpost/secret.old
  dead_after_ms: 2000
  skip_shard_zero: no
queues:
  resume_ms: 0
  policies:
    - &jobs
      match: jobs-*
      depth_max: 1000
      bytes_max: 1.5 MiB
      overflow: drop-oldest
      dead_letter: dead
      deliveries_max: 3
      ttl_ms: 60000
      delay_ms: 10
      dedup_s: 60
      priority: 4
      fail_fast: true
    - match: "*"
      depth_max: 10
      durability: disk
limits:
  message_bytes: 1 MiB
  queue_bytes: 1GiB
kv: {initial_revision: 1}
metrics: {listen: "0.0.0.0:9090"}
store: {url: "redis://localhost:6379", twin: 7}
postgres:
  url: "host=/run/postgresql dbname=x"
  upsert: |
    jobs=public.jobs:id
    /users/=public.users:id,tenant
