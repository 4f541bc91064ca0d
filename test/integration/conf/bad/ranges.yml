max_txn_ops: 0
term: -1
links:
  listen: 65536
  per_peer: 33
  tls: maybe
  dead_after_ms: 3 s
deliver: {window_kib: 1}
limits:
  queue_bytes: 12 parsecs
  message_bytes: 2 GiB
  queue_depth: 1e3
ports:
  - device: x
    ipv4: 10.0.0.1
    ipv6: fd00::1/129
    gateway: nowhere
    mtu: 100
    checksum: hardware
    impair: drop=2
shards: {cpus: 3-1, idle: lazy}
