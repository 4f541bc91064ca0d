listen_client_urls: https://localhost:2379
initial_advertise_peer_urls: 10.0.0.1:1,10.0.0.2:1,10.0.0.3:1,10.0.0.4:1,10.0.0.5:1,10.0.0.6:1,10.0.0.7:1,10.0.0.8:1,10.0.0.9:1
links: {per_peer: 32, heartbeat_ms: 2000, previous_secret_file: old}
ports:
  - ipv4: 10.0.0.1/24
    gateway: 10.0.1.1
  - device: same
  - device: same
    ipv4: 10.0.0.1/24
queues:
  policies:
    - dead_letter: a/b
limits: {queue_bytes: 4 KiB}
tls: {key_file: k, peer_cert_file: c, client_cert_auth: true}
