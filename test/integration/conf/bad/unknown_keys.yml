listen_client_url: localhost:2379
links:
  per_pear: 2
  hartbeat_ms: 100
  resume_ms: 3
per_peer: 2
ports:
  - device: net_memif0
    ipv4: 10.0.0.1/24
    mut: 1500
queues:
  policies:
    - match: a
      ttl: 5
      retries: 3
completely_other: 1
